"""Tests that the containers of a real Docker engine and of Podman register themselves."""

import json
import urllib.request

import engines
from support import ACL, LICTOR, PATIENCE, address, dig, found, meanwhile, short, until

HEALTHCHECK = ["--health-cmd", "test -e /tmp/healthy", "--health-interval", "300ms", "--health-retries", "1"]
UNREACHABLE = "cannot reach the container engine at"
CRASH_ON_REQUEST = ["sh", "-c", "until rm /tmp/crash 2>/dev/null; do sleep 0.1; done; exit 3"]


def labels(**values):
    return [f"--label=SERVICE_{key}={value}" for key, value in values.items()]


def ports_in_dns(agent, name):
    return sorted(int(record.split()[2]) for record in short(agent.dns, f"{name}.service.consul", "SRV"))


def services(agent):
    return agent.get("agent/services")


def notices(agent):
    return "\n".join(agent.get("agent/self")["Stats"].get("notices", {}).values())


def modify_indexes(agent, name):
    """Returns the index of the last write to a service's only instance and to each of its checks."""
    (entry,) = agent.get(f"health/service/{name}?consistent")
    checks = {check["CheckID"]: check["ModifyIndex"] for check in entry["Checks"] if check["ServiceID"]}
    return entry["Service"]["ModifyIndex"], checks


def fetch(ip, port):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{ip}:{port}/", timeout=PATIENCE) as response:
        return response.read()


class Registration:
    """The tests for either engine."""

    def containers_block(self, settings=""):
        return f'containers {{ enabled = true host = "{self.engine.host}" {settings} }}'

    def start_server(self, settings=""):
        return self.server(LICTOR, 1, self.containers_block(settings))

    def run_service(self, name, *flags):
        """Starts a container that publishes the service `name`, and returns the published port."""
        self.engine.run(name, "-p", "80", *labels(NAME=name), *flags)
        return self.engine.published_port(name)

    def wait_for_dns(self, agent, name, *ports):
        def is_answered():
            # An empty answer must come from the agent, and not from a timeout.
            is_denied = ports or "status: NXDOMAIN" in dig(agent.dns, f"{name}.service.consul", "SRV")
            return is_denied and ports_in_dns(agent, name) == sorted(ports)

        try:
            until(is_answered, f"the ports {list(ports)} for {name}")
        except Exception as error:
            error.add_note(f"DNS has {ports_in_dns(agent, name)}; checks: {agent.ask('GET', 'agent/checks')[1]}")
            error.add_note(agent.log())
            raise

    def wait_for_deregistration(self, agent, name):
        until(lambda: not agent.get(f"catalog/service/{name}"), f"the deregistration of {name}")
        self.wait_for_dns(agent, name)

    def test_labelled_container_is_in_dns_until_it_is_killed(self):
        agent = self.agent(LICTOR, 1)
        agent.under, agent.flags = ["env", f"DOCKER_HOST={self.engine.host}"], ["-dev", "-containers"]
        agent.start().ready()
        self.engine.run("unnamed", "--network", "none")
        secret = ["-e", "SERVICE_PASSWORD=hunter2", "-e", "SERVICE_TAGS=overridden"]
        port = self.run_service("web", *labels(TAGS="v1", CHECK_HTTP="/", OWNER="shop"), *secret)
        self.wait_for_dns(agent, "web", port)
        self.assertEqual(agent.dig("v1.web.service.consul"), [agent.ip])
        self.assertEqual(fetch(agent.ip, port), b"hello\n")

        self.assertEqual(list(services(agent)), ["m1:web:80"])
        (instance,) = agent.get("catalog/service/web")
        self.assertEqual(instance["ServiceTags"], ["v1"])
        metadata = {"external-source": self.engine.name, "container-name": "web", "owner": "shop"}
        self.assertEqual(instance["ServiceMeta"], metadata)
        checks = {check["Type"]: check for check in agent.get("health/checks/web")}
        self.assertEqual(sorted(checks), ["container", "http"])
        self.assertEqual(checks["container"]["CheckID"], "container:m1:web:80")
        self.assertEqual(checks["container"]["Name"], "Container state")
        self.assertIn("by=container", agent.log())
        self.assertNotIn("hunter2", json.dumps([agent.get("health/service/web"), agent.get("agent/self"), agent.log()]))

        self.assertEqual(agent.ask("PUT", "agent/service/deregister/m1:web:80")[0], 400)
        agent.run("maint", "-enable", "-service", "m1:web:80")
        self.wait_for_dns(agent, "web")
        agent.run("maint", "-disable", "-service", "m1:web:80")
        self.wait_for_dns(agent, "web", port)

        self.engine.cli("kill", "web")
        self.wait_for_deregistration(agent, "web")
        self.assertEqual(agent.get("agent/checks"), {})

    def test_starting_and_unhealthy_containers_are_not_in_dns(self):
        agent = self.start_server()
        port = self.run_service("web", *HEALTHCHECK)

        def step(command, *ports):
            self.engine.cli(*command.split())
            self.engine.run_healthcheck("web")
            self.wait_for_dns(agent, "web", *ports)
            # The instance stays in the catalog in every state.
            (check,) = agent.get("health/checks/web")
            self.assertEqual(check["Status"], "passing" if ports else "critical")

        found(lambda: agent.get("health/checks/web"), "the check of the starting container")
        self.assertEqual(ports_in_dns(agent, "web"), [])
        step("exec web touch /tmp/healthy", port)
        step("exec web rm /tmp/healthy")
        step("exec web touch /tmp/healthy", port)

    def test_paused_container_is_not_in_dns(self):
        agent = self.start_server()
        # No HEALTHCHECK: Docker 20.10 deadlocks if a container is paused while its HEALTHCHECK starts.
        port = self.run_service("web")
        self.wait_for_dns(agent, "web", port)
        self.engine.cli("pause", "web")
        self.wait_for_dns(agent, "web")
        self.assertEqual([check["Status"] for check in agent.get("health/checks/web")], ["critical"])
        self.engine.cli("unpause", "web")
        self.wait_for_dns(agent, "web", port)

    def test_stop_signal_removes_container_from_dns_and_sighup_does_not(self):
        agent = self.start_server()
        port = self.run_service("web", "--stop-signal", "SIGQUIT")
        self.wait_for_dns(agent, "web", port)

        before = modify_indexes(agent, "web")
        self.engine.cli("kill", "-s", "HUP", "web")
        # Events are ordered, so the agent has seen the signal once it has registered a later container.
        self.wait_for_dns(agent, "later", self.run_service("later"))
        self.assertEqual(ports_in_dns(agent, "web"), [port])
        self.assertEqual(modify_indexes(agent, "web"), before)

        stop = self.engine.spawn("stop", "-t", "600", "web")
        self.addCleanup(stop.wait)
        self.addCleanup(stop.kill)
        self.wait_for_dns(agent, "web")
        self.assertEqual(fetch(agent.ip, port), b"hello\n")
        statuses = [check["Status"] for check in agent.get("health/checks/web")]
        self.assertEqual(statuses, ["critical"] if self.engine.name == "docker" else [])
        self.engine.cli("kill", "web")
        self.wait_for_deregistration(agent, "web")

        stop.wait(PATIENCE)
        self.engine.cli("start", "web")
        self.wait_for_dns(agent, "web", self.engine.published_port("web"))

    def test_dns_follows_the_published_port(self):
        agent = self.start_server()
        self.wait_for_dns(agent, "web", self.run_service("web", *labels(CHECK_TCP="true")))
        self.engine.cli("network", "create", "backend")
        # Docker publishes another port after each of these commands; Podman keeps the port.
        for command in "restart -t 0 web", "network connect backend web":
            self.engine.cli(*command.split())
            port = self.engine.published_port("web")
            self.wait_for_dns(agent, "web", port)
            self.assertEqual(fetch(agent.ip, port), b"hello\n")

    def test_several_ports_become_several_services(self):
        agent = self.start_server('tags = ["edge"] label_tags = ["traefik."]')
        ports = ["-p", f"{address(3)}:8080:80", "-p", "5353:53/udp", "-p", "8443:443", "-p", "9090:90"]
        names = ["-e", "SERVICE_NAME=app", "-l", "SERVICE_53_NAME=resolver", "-l", "SERVICE_90_IGNORE=true"]
        self.engine.run("app", *ports, *names, "-l", "traefik.enable=true")
        for name, port in ("app-80", 8080), ("app-443", 8443), ("udp.resolver", 5353):
            self.wait_for_dns(agent, name, port)
        self.assertEqual(sorted(services(agent)), ["m1:app:443", "m1:app:53:udp", "m1:app:80"])
        self.assertCountEqual(services(agent)["m1:app:80"]["Tags"], ["edge", "traefik.enable=true"])
        self.assertEqual(agent.dig("app-80.service.consul"), [address(3)])
        self.assertEqual(agent.dig("app-443.service.consul"), [agent.ip])

    def test_internal_mode_registers_container_addresses(self):
        agent = self.start_server('address = "internal"')
        self.engine.run("web", "--expose", "80", *labels(NAME="web", CHECK_HTTP="/"))
        self.engine.run("host", "--network", "host", "-l", "SERVICE_80_NAME=host")
        self.wait_for_dns(agent, "web", 80)
        (network,) = self.engine.inspect("web")["NetworkSettings"]["Networks"].values()
        self.assertEqual(agent.dig("web.service.consul"), [network["IPAddress"]])
        self.assertEqual(fetch(network["IPAddress"], 80), b"hello\n")
        self.wait_for_dns(agent, "host", 80)
        self.assertEqual(agent.dig("host.service.consul"), [agent.ip])

    def test_agent_restart_removes_only_stale_services(self):
        agent = self.start_server()
        port = self.run_service("web", *labels(CHECK_HTTP="/"))
        self.wait_for_dns(agent, "stale", self.run_service("stale"))
        self.wait_for_dns(agent, "web", port)
        before = modify_indexes(agent, "web")

        agent.stop()
        self.engine.cli("kill", "stale")
        agent.start().ready()
        self.assertEqual(ports_in_dns(agent, "web"), [port])
        self.wait_for_deregistration(agent, "stale")
        self.assertEqual(ports_in_dns(agent, "web"), [port])
        self.assertEqual(modify_indexes(agent, "web"), before)

    def test_unreachable_engine_removes_nothing_and_is_reported(self):
        agent = self.start_server()
        port = self.run_service("web")
        self.wait_for_dns(agent, "web", port)

        with meanwhile(lambda: ports_in_dns(agent, "web")) as answers:
            self.engine.stop()
            until(lambda: UNREACHABLE in notices(agent), "the notice")
            self.assertIn(UNREACHABLE, self.sh(agent, "lictor status", code=None))
            self.assertEqual(ports_in_dns(agent, "web"), [port])
            self.engine.start()
            until(lambda: UNREACHABLE not in notices(agent), "the end of the notice")
            self.wait_for_dns(agent, "web", port)
        self.assertEqual([answer for answer in answers if answer != [port]], [])

        self.engine.cli("kill", "web")
        self.wait_for_deregistration(agent, "web")

    def test_crash_is_reported_until_the_container_runs_or_is_removed(self):
        agent = self.start_server()
        for name in "pay", "stopped":
            self.engine.run(name, "-p", "80", *labels(NAME=name), command=CRASH_ON_REQUEST)
            self.wait_for_dns(agent, name, self.engine.published_port(name))
        self.engine.cli("stop", "-t", "0", "stopped")

        def crash():
            self.engine.cli("exec", "pay", "touch", "/tmp/crash", check=False)
            until(lambda: "container pay exited with code 3" in notices(agent), "the crash")
            self.wait_for_deregistration(agent, "pay")

        crash()
        agent.stop()
        agent.start().ready()
        until(lambda: "container pay exited with code 3" in notices(agent), "the crash after a restart")
        self.engine.cli("start", "pay")
        until(lambda: "pay" not in notices(agent), "the end of the problem")
        crash()
        self.engine.cli("rm", "pay")
        until(lambda: "pay" not in notices(agent), "the end of the problem")
        self.assertNotIn("container stopped", agent.log())

    def test_container_in_the_network_of_another_has_its_address(self):
        agent = self.start_server('address = "internal"')
        self.engine.run("owner")
        self.engine.run("web", "--network", "container:owner", "-l", "SERVICE_80_NAME=web", command=["sleep", "600"])
        self.wait_for_dns(agent, "web", 80)
        self.assertEqual(fetch(*agent.dig("web.service.consul"), 80), b"hello\n")
        self.engine.cli("kill", "owner")
        self.wait_for_deregistration(agent, "web")

    def test_bad_label_or_taken_id_skips_the_container(self):
        agent = self.with_files('service { id = "db-1" name = "db" port = 5432 }', self.containers_block())
        skipped = {
            "scripted": labels(NAME="scripted", CHECK_SCRIPT=f"touch {self.folder}/ran"),
            "pathless": labels(NAME="pathless", CHECK_HTTP="index.html"),
            "duplicate": labels(NAME="db", ID="db-1"),
        }
        for name, flags in skipped.items():
            self.engine.run(name, "-p", "80", *flags)
        self.wait_for_dns(agent, "web", self.run_service("web"))

        self.assertEqual(sorted(services(agent)), ["db-1", "m1:web:80"])
        self.assertEqual(ports_in_dns(agent, "db"), [5432])
        self.assertNotIn("ran", self.sh(agent, "ls").split())
        lines = [line for line in agent.log().splitlines() if "skipping container" in line]
        self.assertEqual([sum(name in line for line in lines) for name in skipped], [1, 1, 1], lines)
        self.assertIn("duplicate", notices(agent))

        # The API also wins over a container that registered first.
        agent.put("agent/service/register", {"ID": "m1:web:80", "Name": "web", "Port": 1234})
        self.wait_for_dns(agent, "web", 1234)
        self.engine.remove_containers()
        until(lambda: not any(name in notices(agent) for name in skipped), "the end of the notices")
        self.assertEqual([ports_in_dns(agent, name) for name in ("db", "web")], [[5432], [1234]])

    def test_client_agent_registers_with_the_containers_token(self):
        server = self.server(LICTOR, 1, ACL, "acl { dns_reads_all = true }")
        policy = server.put("acl/policy", {"Name": "containers", "Rules": 'service "web" { policy = "write" }'})
        token = server.put("acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]
        settings = ACL, f'retry_join = ["{server.ip}"]', self.containers_block(f'token = "{token}"')
        client = self.agent(LICTOR, 2, *settings).start().ready()

        self.run_service("forbidden")
        self.wait_for_dns(server, "web", self.run_service("web"))
        self.assertEqual(server.dig("web.service.consul"), [client.ip])
        until(lambda: "forbidden" in notices(client), "the notice about the refused service")
        self.assertEqual(server.get("catalog/service/forbidden"), [])
        self.assertNotIn(token, json.dumps(client.get("agent/self")) + client.log())

        self.engine.cli("kill", "web")
        self.wait_for_deregistration(server, "web")


class WithDocker(Registration, engines.EngineTest):
    engine_type = engines.Docker

    def test_stopping_docker_deregisters_its_containers_without_a_crash(self):
        settings = self.engine.directory / "daemon.json"
        original = settings.read_text()
        self.addCleanup(self.engine.stop)
        self.addCleanup(settings.write_text, original)
        self.engine.stop()
        settings.write_text(json.dumps(json.loads(original) | {"live-restore": False}))
        self.engine.start()
        agent = self.start_server()
        names = [f"web{number}" for number in range(3)]
        for name in names:
            self.wait_for_dns(agent, name, self.run_service(name, "--stop-timeout", "2"))

        self.engine.stop()
        for name in names:
            self.wait_for_deregistration(agent, name)
        until(lambda: UNREACHABLE in notices(agent), "the outage")
        self.engine.start()
        # Crashes are reported in order, so this one follows any false report.
        self.engine.run("pay", "-p", "80", *labels(NAME="pay"), command=["false"])
        until(lambda: "container pay exited" in notices(agent), "the crash")
        self.assertEqual(len(notices(agent).splitlines()), 1, notices(agent))


class WithPodman(Registration, engines.EngineTest):
    engine_type = engines.Podman


if __name__ == "__main__":
    engines.main(is_parallel=True)
