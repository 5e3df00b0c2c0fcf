# lictor-server.service reads this file first; the files in /etc/lictor.d override it.
server   = true
data_dir = "/var/lib/lictor"
