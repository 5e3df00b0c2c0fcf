check { name = "url", tcp = "tcp://localhost:8000", interval = "10s" }
