"""Tests with real pods, which are run by hand: `python3 -m unittest pods`.

They need root on the only node of a disposable cluster, its `KUBECONFIG`, and an `IMAGE` with BusyBox and lictor.
"""

import http.client
import os
import random
from contextlib import closing
from pathlib import Path

from control_plane import ROOT, Cluster, Place, leader_of, manual, meanwhile, until
from machines import dig

IMAGE = os.environ["IMAGE"]


class Pods(Place):
    def setUp(self):
        super().setUp()
        self.kube = Cluster(self.folder, os.environ["KUBECONFIG"])
        self.kube.sh("kubectl create namespace lictor")
        self.addCleanup(self.kube.sh, "kubectl delete namespace lictor; kubectl delete pv -l app=lictor")
        self.kube.create_account()

    def kubectl(self, words, check=True):
        return self.kube.sh(f"kubectl -n lictor {words}", check=check)

    def test_rollouts_lose_no_request(self):
        self.kube.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {
            "name": "web", "namespace": "lictor"}, "spec": {
            "replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": {
                "metadata": {"labels": {"app": "web"}}, "spec": {"terminationGracePeriodSeconds": 3, "containers": [{
                    "name": "web", "image": IMAGE, "imagePullPolicy": "Never",
                    "command": ["sh", "-c", "trap exit TERM; httpd -f -p 8080 -h /etc & wait"],
                    "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
                    "lifecycle": {"preStop": {"exec": {"command": ["sleep", "2"]}}}}]}}}})
        self.kubectl("expose deployment web --port 8080")
        self.kubectl(manual("kubernetes", "kubectl annotate").removeprefix("kubectl"))
        *servers, client = self.cluster(3, of_servers=self.kube.block("prod-a"))

        def request():
            try:
                ip = random.choice(client.dig("web.service.consul") or [])
                with closing(http.client.HTTPConnection(ip, 8080, timeout=2)) as connection:
                    connection.request("GET", "/hostname")
                    return connection.getresponse().status
            except (IndexError, OSError) as error:
                return repr(error)

        until(lambda: request() == 200, "the first pod")
        with meanwhile(request) as results:
            for rollout in range(6):
                before, leader = client.dig("web.service.consul"), leader_of(servers)
                self.kubectl("rollout restart deployment web")
                if rollout % 3 == 1:
                    until(lambda old=before: client.dig("web.service.consul") != old, "the first change")
                    leader.kill()
                self.kubectl("rollout status deployment web")
                if not leader.is_running():
                    leader.start().ready()
        print(f"{results.count(200)} of {len(results)} requests succeeded")
        self.assertEqual(set(results), {200})

    def start_servers(self, use_join_tokens):
        for number in range(3):
            Path(self.folder, f"volume-{number}").mkdir()
            anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
            self.kube.create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {
                "name": f"lictor-{number}", "labels": {"app": "lictor"}}, "spec": {
                "capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"],
                "claimRef": {"namespace": "lictor", "name": f"data-lictor-{number}"},
                "local": {"path": f"{self.folder}/volume-{number}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}}}})
        manifest = Path(ROOT, ".kubernetes/servers.yaml").read_text().replace("image: lictor", f"image: {IMAGE}")
        self.kube.sh("kubectl apply -f -", manifest.replace('"false"', f'"{use_join_tokens}"'))
        self.ip, self.token = self.kubectl("get service lictor -o 'jsonpath={.spec.clusterIP}'"), ""
        until(lambda: dig(f"{self.ip}:53", "consul.service.consul"), "the first server")

    def lictor(self, words):
        variables = f"CONSUL_HTTP_ADDR={self.ip}:8500 CONSUL_HTTP_TOKEN={self.token}"
        return self.kube.sh(f"{variables} lictor {words}", check=False)

    def wait_for_voters(self):
        def is_complete():
            ips = self.kubectl("get pods -o 'jsonpath={.items[*].status.podIP}'").split()
            voters = [line for line in self.lictor("operator raft list-peers").splitlines() if " true " in line]
            return len(ips) == 3 and all(f" {ip}:" in "".join(voters) for ip in ips) and self.lictor("kv put probe 1")

        until(is_complete, "three voters")

    def delete_pods(self, selector):
        """Compares UIDs, because kubectl's own wait can miss the deletion of a pod whose name is reused."""
        def list_uids(words):
            return set(self.kubectl(f"get pods {words} --no-headers -o custom-columns=:.metadata.uid").split())

        deleted = list_uids(selector)
        self.kubectl(f"delete pods {selector} --wait=false")
        until(lambda: deleted.isdisjoint(list_uids("")), "the deletion")

    def replace_pods_and_lose_a_volume(self, repair):
        self.wait_for_voters()
        self.lictor("kv put kept yes")
        self.delete_pods("-l app=lictor")
        self.wait_for_voters()
        with meanwhile(lambda: dig(f"{self.ip}:53", "lictor-1.node.consul")) as answers:
            self.kube.sh("kubectl cordon -l kubernetes.io/hostname")
            self.delete_pods("lictor-0")
            self.kube.sh("find volume-0 -mindepth 1 -delete; kubectl uncordon -l kubernetes.io/hostname")
            repair()
            self.wait_for_voters()
        print(f"{answers.count(None)} of {len(answers)} queries failed")
        self.assertNotIn([], answers)
        self.assertEqual(self.lictor("kv get kept"), "yes\n")

    def test_servers_survive_new_pods_and_a_lost_volume(self):
        self.start_servers("false")
        self.replace_pods_and_lose_a_volume(lambda: None)
        self.kubectl("annotate service lictor consul.hashicorp.com/service-sync=true")
        until(lambda: dig(f"{self.ip}:53", "lictor-lictor.service.consul"), "the sync with the pod's account")

    def test_servers_with_join_tokens_survive_the_same(self):
        def repair():
            until(lambda: "Error" in self.kubectl("get pod lictor-0 -o yaml"), "the refusal")
            until(lambda: self.lictor("invite -server -replace lictor-0 >replacement; cat replacement"), "a token")
            self.kubectl("create secret generic join --from-file token=replacement --dry-run=client -o yaml"
                         "| kubectl replace -f -")

        self.start_servers("true")
        self.kube.sh(manual("kubernetes", "store join"))
        self.token = self.read("volume-0/management.token").strip()
        self.replace_pods_and_lose_a_volume(repair)
