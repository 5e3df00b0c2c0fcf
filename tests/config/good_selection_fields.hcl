locality { region = "eu" zone = "eu-a" }
service {
  name     = "db"
  priority = 2
  locality { region = "us" }
  ports = [{ name = "admin", port = 81 }, { name = "sql", port = 5432, default = true }]
}
service { name = "first" ports = [{ name = "a", port = 1 }, { name = "b", port = 2 }] }
service { name = "both" port = 80 ports = [{ name = "a", port = 1 }] }
service { name = "twice" ports = [{ name = "a", port = 1 }, { name = "A", port = 2 }] }
