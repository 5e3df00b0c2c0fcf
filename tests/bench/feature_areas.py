"""Defines the rows of features.py. Each area fills a site with `site.size` items, and yields its rows."""

import base64
import json
import socket
import subprocess
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime

from feature_mock import EventServer
from feature_site import Connection, FeatureSite, Row
from support import ACL, until

Prepare = Callable[[FeatureSite], Iterator[Row]]


@dataclass
class Area:
    prepare: Prepare
    size: int
    # Whether Consul has any of the features.
    has_peer: bool


AREAS: dict[str, Area] = {}


def area(size: int, has_peer: bool = True) -> Callable[[Prepare], Prepare]:
    def add(prepare: Prepare) -> Prepare:
        AREAS[prepare.__name__.replace("_", "-")] = Area(prepare, size, has_peer)
        return prepare
    return add


def read(title: str, api: Connection, path: str, is_bulk: bool = False) -> Row:
    return Row(title, lambda _: api.get(path), is_bulk)


def set_key(key: str, number: int = 0) -> object:
    return {"KV": {"Verb": "set", "Key": key, "Value": base64.b64encode(f"{number:80}".encode()).decode()}}


def start_with_services(site: FeatureSite, services: list[object]) -> tuple[Connection, list[str]]:
    paths = [site.place.write(f"conf/{at}.json", json.dumps({"service": it})) for at, it in enumerate(services)]
    api = site.start()
    until(lambda: api.get(f"catalog/node/{site.agent.name}").count(b'"Weights"') > len(services), "the services")
    return api, paths


@area(600)
def files(site: FeatureSite) -> Iterator[Row]:
    ttl = {"ttl": "1h", "status": "passing"}
    services: list[object] = [{"name": f"app{n}", "check": ttl} for n in range(site.size // 2)]
    services += [{"name": f"proxy{n}", "check": {"name": "a", "alias_service": f"app{n}"}}
                 for n in range(site.size // 2)]
    api, paths = start_with_services(site, services)
    base = site.place.write("base.json", '{"data_dir": "/", "bind_addr": "127.0.0.1"}')

    def change_status(number: int) -> None:
        api.put(f"agent/check/{'pass' if number % 2 else 'fail'}/service:app1")
        # Otherwise several changes would share the write of the check states.
        time.sleep(0.06)

    def register(_: int) -> None:
        api.put("agent/service/register", {"Name": "job", "Check": ttl})
        api.put("agent/service/deregister/job")

    yield Row("validating named files", lambda _: site.agent.run("validate", base, *paths), is_bulk=True)
    yield Row("new output of a check", lambda number: api.put(f"agent/check/pass/service:app0?note={number}"))
    yield Row("new status of a check", change_status)
    yield read("health of a local service", api, "agent/health/service/name/app2")
    yield Row("local registration", register)
    if site.is_lictor:
        yield Row("plan", lambda _: site.agent.run("plan", f"{site.place.folder}/conf"), is_bulk=True)


@area(400)
def checks(site: FeatureSite) -> Iterator[Row]:
    listener = site.enter_context(socket.create_server(("127.0.0.1", 0), backlog=1_000))
    accepted = 0

    def accept() -> None:
        nonlocal accepted
        while True:
            listener.accept()[0].close()
            accepted += 1

    threading.Thread(target=accept, daemon=True).start()
    check = {"tcp": f"127.0.0.1:{listener.getsockname()[1]}", "interval": "3s"}
    start_with_services(site, [{"name": f"app{n}", "check": check} for n in range(site.size)])
    time.sleep(3)
    yield Row("run of a TCP check", lambda _: time.sleep(3), count=lambda: accepted)


@area(8_000)
def catalog(site: FeatureSite) -> Iterator[Row]:
    api = site.start()
    for node in range(site.size // 8):
        name = f"n{node}"
        operations: list[object] = [{"Node": {"Verb": "set", "Node": {"Node": name, "Address": "192.0.2.1"}}}]
        for service in ["wide", *(f"s{(node * 7 + n) // 20}-{n}" for n in range(7))]:
            check = {"Node": name, "CheckID": service, "Name": "c", "ServiceID": service, "Status": "passing"}
            operations += [{"Service": {"Verb": "set", "Node": name, "Service": {"ID": service, "Service": service}}},
                           {"Check": {"Verb": "set", "Check": check}}]
        api.transact(operations)
    pattern = urllib.parse.quote(r'Node.Node matches "^\\w+1$"')
    yield read("critical checks", api, "health/state/critical")
    yield read("all checks", api, "health/state/any", is_bulk=True)
    yield read("filter with a pattern", api, f"health/service/s0-0?filter={pattern}")
    yield read("metrics", api, "agent/metrics", is_bulk=True)
    yield Row("absent tag", site.query(lambda _: "absent.wide.service.consul", rcode=3))


@area(40_000)
def keys(site: FeatureSite) -> Iterator[Row]:
    api = site.start()
    api.transact(set_key(f"app/{n % 12}/{n // 50}/{n}") for n in range(site.size))
    yield Row("write", lambda number: api.put("kv/app/0/x", str(number)))
    yield read("list of folders", api, "kv/app/?keys&separator=/")
    yield read("recursive read", api, "kv/app/?recurse", is_bulk=True)
    if site.is_lictor:
        yield Row("audit of a key", lambda _: site.agent.run("audit", "-key", "app/7/0/7"))


@area(20_000, has_peer=False)
def key_history(site: FeatureSite) -> Iterator[Row]:
    api = site.start()
    for version in range(2):
        api.transact(set_key(f"other/{n}", version) for n in range(site.size))
    for number in range(site.size // 10):
        site.place.write(f"repo/{number}", "1")

    def undo(number: int) -> None:
        since = datetime.now(UTC).isoformat()
        time.sleep(0.002)
        api.put("kv/other/1", str(number))
        site.agent.run("kv", "undo", "-since", since, "other/1")

    def sync(number: int) -> None:
        site.place.write("repo/0", str(number))
        site.agent.run("kv", "sync", f"{site.place.folder}/repo", "app")

    yield read("history of a key", api, "kv-history/other/0")
    yield Row("undo", undo)
    yield Row("sync", sync, is_bulk=True)


@area(4_000)
def sessions(site: FeatureSite) -> Iterator[Row]:
    api, body = site.start(), {"TTL": "1h"}
    site.put_many("session/create", [body] * site.size)
    yield Row("creation and end", lambda _: api.put(f"session/destroy/{api.put('session/create', body)['ID']}"))
    yield read("list", api, "session/list", is_bulk=True)


@area(3_000)
def acls(site: FeatureSite) -> Iterator[Row]:
    api = site.start(ACL)
    rules = "".join(f'key_prefix "team{n}/" {{ policy = "read" }}\n' for n in range(60))
    shared, rare = (api.put("acl/policy", {"Name": name, "Rules": rules})["ID"] for name in ("shared", "rare"))
    api.put("acl/token", {"Policies": [{"ID": rare}]})
    api.put("kv/team0/key", "1")
    for token in site.put_many("acl/token", [{"Policies": [{"ID": shared}]}] * site.size)[::10]:
        site.watch("kv/team0/key", token["SecretID"])

    def create_and_delete(kind: str, field: str, body: object) -> None:
        api.call("DELETE", f"acl/{kind}/{api.put(f'acl/{kind}', body)[field]}")

    yield Row("new token", lambda _: create_and_delete("token", "AccessorID", {"Policies": [{"ID": shared}]}))
    yield Row("new policy", lambda number: create_and_delete("policy", "ID", {"Name": f"p{number}"}))
    yield read("tokens of a policy", api, f"acl/tokens?policy={rare}")


@area(10_000)
def three_servers(site: FeatureSite) -> Iterator[Row]:
    api = site.start(servers=3)
    api.transact(set_key(f"app/{n}") for n in range(site.size))
    node = {"Node": "n", "Address": "192.0.2.1"}
    yield Row("write", lambda number: api.put("kv/app/0", str(number)))
    yield Row("registration", lambda n: api.put("catalog/register", node | {"Service": {"Service": "s", "Port": n}}))
    yield read("consistent read", api, "kv/app/1?consistent")


@area(20_000, has_peer=False)
def zones(site: FeatureSite) -> Iterator[Row]:
    start = "$TTL 60\n@ SOA ns admin 1 3600 600 604800 60\n@ NS ns\nns A 192.0.2.53\n"
    for zone, count in ("plain.test", site.size), ("signed.test", site.size // 10):
        site.place.write(f"zones/{zone}.zone", start + "".join(f"h{n} A 192.0.2.1\n" for n in range(count)))
    key = f"{site.place.folder}/key"
    subprocess.run([site.binary, "dnssec", "keygen", key], check=True, capture_output=True)
    upstream = site.place.agent(site.binary, site.first_number + 5, "server = true bootstrap = true")
    site.place.write("office/z0.test.zone", start + "* A 192.0.2.1\n")
    upstream.flags = ["-zones-dir", f"{site.place.folder}/office"]
    upstream.start().ready()
    forwarded = " ".join(f'"z{n}.test" = ["{upstream.dns}"]' for n in range(site.size // 40))
    site.start(f'zones_dir = "{site.place.folder}/zones" dns_signing "signed.test" {{ key_file = "{key}" }}',
               f"ports {{ dns_quic = 8853 }} dns_config {{ forward_zones {{ {forwarded} }} }}")

    def kdig(title: str, flags: list[str], name: Callable[[int], str]) -> Row:
        def ask(number: int) -> None:
            names = map(name, range(number * 50, number * 50 + 50))
            subprocess.run(["kdig", f"@{site.agent.ip}", "+keepopen", *flags, *names], check=True, capture_output=True)
        return Row(title, ask, has_foreign_client=True)

    yield Row("reload", lambda _: site.agent.run("reload"), is_bulk=True)
    yield Row("forwarded name", site.query(lambda number: f"n{number}.z0.test"))
    yield kdig("50 signed denials", ["-p", "8600", "+dnssec"], lambda number: f"x{number}.signed.test")
    yield kdig("50 queries over QUIC", ["-p", "8853", "+quic"], lambda number: f"h{number % 10}.plain.test")


def wait_for_change(api: Connection, service: str, change: Callable[[], None]) -> None:
    api.get(f"catalog/service/{service}")
    index = api.index
    change()
    api.get(f"catalog/service/{service}?index={index}&wait=20s")
    assert api.index > index, service


@area(200, has_peer=False)
def containers(site: FeatureSite) -> Iterator[Row]:
    starts = [0] * site.size

    def find(path: str) -> object:
        if "/containers/json" in path:
            return [{"Id": f"{n:064}", "State": "running", "Status": "Up"} for n in range(site.size)]
        if "/containers/" not in path:
            return None if "/events" in path else {}
        number = int(path.split("/")[-2])
        ports = {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": str(1_000 + starts[number])}]}
        return {"Id": f"{number:064}", "Name": f"/c{number}", "NetworkSettings": {"Ports": ports},
                "State": {"Status": "running", "StartedAt": str(starts[number])},
                "Config": {"Labels": {"SERVICE_NAME": f"s{number}"}}}

    def restart() -> None:
        starts[0] += 1
        engine.publish("/events", {"Type": "container", "Action": "start", "Actor": {"ID": f"{0:064}"}})

    engine = site.enter_context(EventServer(find))
    api = site.start(f'containers {{ enabled = true host = "tcp://127.0.0.1:{engine.server_port}" }}')
    until(lambda: len(json.loads(api.get("catalog/services"))) > site.size, "the containers")
    yield Row("restart of a container", lambda _: wait_for_change(api, "s0", restart))


@area(2_000, has_peer=False)
def kubernetes(site: FeatureSite) -> Iterator[Row]:
    def build_slice(number: int, port: int) -> object:
        labels = {"kubernetes.io/service-name": f"s{number}"}
        metadata = {"name": f"s{number}", "namespace": "a", "labels": labels, "resourceVersion": str(port)}
        return {"kind": "EndpointSlice", "metadata": metadata,
                "addressType": "IPv4", "ports": [{"port": port}],
                "endpoints": [{"addresses": [f"10.{host}.{number // 250}.{number % 250}"]} for host in range(3)]}

    def find(path: str) -> object:
        items: list[object] = []
        if "/services" in path:
            items = [{"metadata": {"name": f"s{n}", "namespace": "a"}, "spec": {"clusterIP": "None"}}
                     for n in range(site.size)]
        elif "/endpointslices" in path:
            items = [build_slice(n, 1) for n in range(site.size)]
        return None if "watch=" in path else {"metadata": {"resourceVersion": "1"}, "items": items}

    def change(number: int) -> None:
        event = {"type": "MODIFIED", "object": build_slice(0, 2 + number)}
        wait_for_change(api, "s0-a", lambda: cluster.publish("/endpointslices", event))

    cluster = site.enter_context(EventServer(find))
    api = site.start(f'kubernetes "k" {{ server = "http://127.0.0.1:{cluster.server_port}" sync_all = true }}')
    until(lambda: len(json.loads(api.get("catalog/services"))) > site.size and len(cluster.streams) == 3, "the sync")
    yield Row("change of an endpoint", change)
