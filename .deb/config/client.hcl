# lictor-client.service reads this file first; the files in /etc/lictor.d override it.
server   = false
data_dir = "/var/lib/lictor"
