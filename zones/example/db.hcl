# The same kind of definition as web.json, in HCL. Repeated `services` blocks accumulate.
# These instances do not exist, so TTL checks with a preset status simulate their health.
services {
  id      = "db-1"
  name    = "db"
  tags    = ["primary"]
  address = "10.0.0.21"
  port    = 5432
  meta { engine = "postgresql" }
  check { name = "Simulated heartbeat of db-1" ttl = "24h" status = "passing" }
}

services {
  id      = "db-2"
  name    = "db"
  tags    = ["replica"]
  address = "db-2.example.com" // a host name is answered with a CNAME
  port    = 5432
  check { name = "Simulated heartbeat of db-2" ttl = "24h" status = "passing" }
}
