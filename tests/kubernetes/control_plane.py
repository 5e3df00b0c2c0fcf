"""A real etcd, API server and EndpointSlice controller on loopback, and the manual's steps to register a cluster."""

import json
import os
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from support import ROOT, Place, address, leader_of, manual, meanwhile, until  # noqa: E402, F401

os.environ["PATH"] += f":{ROOT}/target/kubernetes/bin"
os.environ["NO_PROXY"] = "*"


class Cluster:
    """The cluster of a kubeconfig file."""

    def __init__(self, folder, kubeconfig):
        self.folder, self.kubeconfig = Path(folder), str(kubeconfig)
        self.folder.mkdir(exist_ok=True)

    def environment(self):
        return {**os.environ, "KUBECONFIG": self.kubeconfig, "KUBECACHEDIR": str(self.folder / "cache")}

    def sh(self, script, text="", check=True):
        ended = subprocess.run(["sh", "-ec", script], input=text, cwd=self.folder, env=self.environment(), text=True,
                               capture_output=True)
        assert not check or ended.returncode == 0, (script, ended.stderr)
        return ended.stdout

    def create(self, *items):
        self.sh("kubectl create --validate=false -f -", "\n".join(map(json.dumps, items)))

    def create_account(self):
        self.sh("kubectl apply --validate=false -f -", manual("kubernetes", "ClusterRoleBinding"))
        until(lambda: self.sh(manual("kubernetes", "base64 -d") + "cat token"), "the account's token")

    def block(self, name, settings=""):
        url = self.sh("kubectl config view --minify -o 'jsonpath={.clusters[0].cluster.server}'")
        text = manual("kubernetes", "ca_file").replace("/etc/lictor.d/prod-a", str(self.folder))
        return text.replace("prod-a", name).replace("https://10.0.8.1:6443", url).replace("}", settings + "}")


class ControlPlane(Cluster):
    def __init__(self, test, number):
        super().__init__(Path(test.folder, f"cluster-{number}"), Path(test.folder, f"kubeconfig-{number}"))
        self.test, self.ip, self.processes = test, address(number), []
        self.sh(f"""openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout key -out root.crt
            openssl req -x509 -key key -subj /CN=api -out api.crt -CA root.crt -CAkey key \
              -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{self.ip}
            echo admin,admin,admin,system:masters >tokens.csv
            kubectl config set-cluster test --server https://{self.ip}:6443 --certificate-authority root.crt
            kubectl config set-credentials admin --token admin
            kubectl config set-context test --cluster test --user admin
            kubectl config use-context test""")
        self.start()
        self.sh("kubectl create namespace lictor")
        self.create_account()
        self.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node"}})

    def spawn(self, command):
        self.processes.append(self.test.spawn(self, "env", "-C", self.folder, *command.split()))

    def start(self):
        etcd = f"http://{self.ip}:2379"
        self.spawn(f"""etcd --data-dir etcd --listen-client-urls {etcd} --advertise-client-urls {etcd}
            --listen-peer-urls http://{self.ip}:2380""")
        self.spawn(f"""kube-apiserver --etcd-servers {etcd} --bind-address {self.ip} --advertise-address {self.ip}
            --tls-cert-file api.crt --tls-private-key-file key --token-auth-file tokens.csv --authorization-mode RBAC
            --service-account-key-file key --service-account-signing-key-file key --service-account-issuer test
            --endpoint-reconciler-type none --disable-admission-plugins ServiceAccount""")
        until(lambda: self.sh("kubectl get --raw /readyz", check=False) == "ok", "the API server")
        self.spawn(f"""kube-controller-manager --kubeconfig {self.kubeconfig} --leader-elect=false --secure-port 0
            --controllers endpointslice,serviceaccount-token --root-ca-file root.crt
            --service-account-private-key-file key""")

    def stop(self):
        for process in reversed(self.processes):
            process.kill()
            process.wait()

    def add_service(self):
        self.sh("kubectl create service clusterip web --tcp 80:8080\n" + manual("kubernetes", "kubectl annotate"))

    def add_pod(self, name, ip):
        """Creates a pod of `web`, and reports it as ready in place of a kubelet."""
        self.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "web"}},
                     "spec": {"nodeName": "node", "containers": [{"name": "web", "image": "web"}]}})
        status = {"podIP": ip, "podIPs": [{"ip": ip}], "conditions": [{"type": "Ready", "status": "True"}]}
        self.sh(f"kubectl patch pod {name} --subresource status --type merge -p '{json.dumps({'status': status})}'")
