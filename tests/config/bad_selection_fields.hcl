locality { zone = "eu-a" }
service { name = "a" priority = 65536 }
service { name = "b" locality { zone = "eu-a" } }
service { name = "c" ports = [{ name = "x", port = 1, default = true }, { name = "y", port = 2, default = true }] }
