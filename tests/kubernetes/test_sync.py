"""Follows the manual with a real API server."""

from control_plane import ControlPlane, Place, leader_of, manual, meanwhile, until


class Sync(Place):
    def test_pods_stay_in_dns_through_an_election_an_outage_and_a_restore(self):
        cluster = ControlPlane(self, 20)
        self.write("zones/svc.example.zone", manual("kubernetes", "DNAME"))
        *servers, client = self.cluster(3, f'zones_dir = "{self.folder}/zones"', of_servers=cluster.block("prod-a"))

        def resolves(*addresses):
            until(lambda: client.dig("web.service.consul") == list(addresses), f"web as {addresses}")

        def reports(text):
            until(lambda: text in self.sh(client, "lictor status -check", code=None), text)

        client.put("agent/service/register", {"Name": "web", "Address": "10.9.0.1", "Priority": 2})
        cluster.add_service()
        cluster.sh("cp -a etcd backup")
        cluster.add_pod("one", "10.1.0.1")
        resolves("10.1.0.1")
        self.assertEqual(client.dig("web.svc.example"), ["10.1.0.1"])
        self.assertIn("kubernetes", client.run("status", "web"))
        self.assertIn('Kubernetes namespace "default"', client.run("dig", "-explain", "web.service.consul"))
        client.run("maint", "-enable", "-node", "prod-a")
        resolves("10.9.0.1")
        client.run("maint", "-disable", "-node", "prod-a")
        # The restored cluster must not reach the current resource version through its own writes.
        cluster.create(*({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"m{n}"}} for n in range(200)))
        cluster.add_pod("two", "10.1.0.2")
        resolves("10.1.0.1", "10.1.0.2")
        with meanwhile(lambda: client.dig("web.service.consul")) as answers:
            cluster.stop()
            reports("the API server is unreachable")
            leader_of(servers).kill()
            cluster.sh("rm -r etcd; mv backup etcd; mv token valid; echo revoked >token")
            cluster.start()
            reports("refuses the token")
            cluster.sh("mv valid token")
            reports("was restored")
        self.assertEqual({len(answer) for answer in answers if answer is not None}, {2})
        cluster.add_pod("three", "10.1.0.3")
        resolves("10.1.0.3")
        cluster.sh("kubectl delete pod three --wait=false")
        resolves("10.9.0.1")
