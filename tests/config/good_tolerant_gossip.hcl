gossip_lan { probe_interval = "2s" suspicion_mult = 6 }
