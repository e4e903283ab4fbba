"""A model of the parts of Kubernetes that the Helm chart depends on.

Each pod is a process in its own network, mount and PID namespaces. It runs as the user in its
security context, on a read-only root, with the volumes, environment and probes of its manifest.
The StatefulSet controller follows Kubernetes' algorithm for the `Parallel` policy, and a small API
server responds to the chart's `lookup` calls. Scheduling and network policies are not modelled.
"""

import contextlib
import http.client
import http.server
import itertools
import json
import os
import pathlib
import random
import select
import shutil
import signal
import socket
import socketserver
import subprocess
import threading
import time

import yaml

CHART = pathlib.Path(__file__).parents[2] / "packaging/helm/gamekeeper"
NAMESPACE = "prod"
SERVICE_ADDRESS = "10.3.0.1"
HANG_GUARD = 120
# The time between the creation of a pod and the start of its container, in seconds.
START_DELAY = 0.5
# Pods can run only the binaries of these packages, which every Debian image has.
ESSENTIAL = ["bash", "coreutils", "dash", "diffutils", "findutils", "grep", "sed"]
# The resources that the API server knows: path, kind and plural.
RESOURCES = [
    ("api/v1", "Pod", "pods"),
    ("api/v1", "Service", "services"),
    ("api/v1", "ConfigMap", "configmaps"),
    ("apis/apps/v1", "StatefulSet", "statefulsets"),
    ("apis/batch/v1", "CronJob", "cronjobs"),
    ("apis/policy/v1", "PodDisruptionBudget", "poddisruptionbudgets"),
    ("apis/networking.k8s.io/v1", "NetworkPolicy", "networkpolicies"),
]


def run(*commands):
    for command in commands:
        subprocess.run(command.split(), check=True)


class Rejected(Exception):
    """Helm did not render the chart."""


class Pod:
    """A pod with one container and a new IP address."""

    def __init__(self, cluster, name, template):
        self.cluster, self.name, self.template = cluster, name, template
        self.spec = template["spec"]
        [self.container] = self.spec["containers"]
        self.user = self.spec["securityContext"]["runAsUser"]
        number = next(cluster.addresses)
        self.address, self.created = f"10.3.0.{number}", time.monotonic()
        self.directory = cluster.directory / f"pods/{number}-{name}"
        self.directory.mkdir(parents=True)
        self.process = self.pid = None
        self.is_started = self.is_ready = self.is_terminating = False
        # This process holds the network namespace.
        holder = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        self.sandbox = subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.sandbox.stdout.readline()
        self.enter = f"nsenter --target {self.sandbox.pid} --net"
        run(
            f"ip link add pod{number} up master pods type veth peer name eth0 netns {self.sandbox.pid}",
            f"{self.enter} ip address add {self.address}/24 dev eth0",
            *(f"{self.enter} ip link set {device} up" for device in ("lo", "eth0")),
        )

    def volume(self, name):
        """The host directory of a volume. A name that the pod does not define is a claim template."""
        source = next((volume for volume in self.spec.get("volumes", []) if volume["name"] == name), {})
        if "configMap" in source:
            return self.cluster.directory / "projected" / source["configMap"]["name"]
        if "secret" in source:
            return self.cluster.directory / "projected" / source["secret"]["secretName"]
        claim = source.get("persistentVolumeClaim", {}).get("claimName", f"{name}-{self.name}")
        path = self.directory / name if "emptyDir" in source else self.cluster.claim(claim)
        if not path.exists():
            path.mkdir(parents=True)
            os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
            path.chmod(0o2775)
        return path

    def command(self, arguments, *options):
        """The host command that runs a binary with the container's files, network and environment."""
        environment = {"PATH": "/usr/local/bin:/essential"}
        for variable in self.container.get("env", []):
            is_name = "valueFrom" in variable and variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name"
            environment[variable["name"]] = self.name if is_name else variable["value"]
        words = [*self.enter.split(), "bwrap", "--unshare-pid", "--as-pid-1", "--clearenv", *options]
        words += ["--ro-bind", "/usr", "/usr", "--proc", "/proc", "--dev", "/dev", "--chdir", "/"]
        for name in ("bin", "lib", "lib64"):
            words += ["--symlink", f"usr/{name}", f"/{name}"]
        words += ["--dir", "/etc", "--unshare-uts", "--hostname", self.name]
        for path in ("/usr/local/bin", "/essential", "/etc/hosts"):
            words += ["--ro-bind", self.cluster.directory / os.path.basename(path), path]
        for mount in self.container["volumeMounts"]:
            words += ["--dir", os.path.dirname(mount["mountPath"])]
            words += ["--ro-bind" if mount.get("readOnly") else "--bind", self.volume(mount["name"]), mount["mountPath"]]
        for name, value in environment.items():
            words += ["--setenv", name, value]
        user = [f"--reuid={self.user}", f"--regid={self.spec['securityContext']['fsGroup']}", "--clear-groups"]
        return [*words, "--remount-ro", "/", "/usr/bin/setpriv", *user, *arguments]

    def execute(self, *arguments):
        """Run a binary as `kubectl exec` would. Return its exit code and its output."""
        done = subprocess.run(self.command(arguments), capture_output=True, text=True, timeout=HANG_GUARD)
        return done.returncode, done.stdout + done.stderr

    def start(self):
        read, write = os.pipe()
        command = self.command(self.container["command"] + self.container.get("args", []), "--info-fd", str(write))
        with open(self.directory / "log", "a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, pass_fds=[write])
        os.close(write)
        with open(read) as info:
            self.pid = json.load(info)["child-pid"]

    def log(self):
        return (self.directory / "log").read_text() if self.process else ""

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def probe(self, kind):
        """Return whether a probe succeeds, and the body of the response."""
        if kind not in self.container:
            return True, ""
        request = self.container[kind]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        connection = http.client.HTTPConnection(self.address, ports[request["port"]], timeout=10)
        try:
            connection.request("GET", request["path"])
            response = connection.getresponse()
            return 200 <= response.status < 400, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return False, str(error)
        finally:
            connection.close()

    def supervise(self):
        """Start the container and run its probes. Fail the test where the kubelet would restart the container."""
        if self.process is None:
            if time.monotonic() > self.created + START_DELAY:
                self.start()
            return
        assert self.is_running(), f"{self.name} exited: {self.log()}"
        self.is_started = self.is_started or self.probe("startupProbe")[0]
        if self.is_started:
            assert self.probe("livenessProbe")[0], f"the liveness probe of {self.name} failed: {self.log()}"
            self.is_ready = self.probe("readinessProbe")[0]

    def terminate(self, number=signal.SIGTERM):
        self.is_terminating, self.is_ready = True, False
        if self.is_running():
            os.kill(self.pid, number)

    def remove(self):
        self.terminate(signal.SIGKILL)
        if self.process:
            self.process.wait()
        self.sandbox.communicate()


class Cluster:
    """One Helm release. The caller must be in a network namespace of its own, and call `wait` to make progress."""

    def __init__(self, directory, binaries):
        self.directory, self.addresses = directory, itertools.count(2)
        self.pods, self.objects, self.statefulset = {}, [], None
        self.is_dns_stale = False
        run("ip link set lo up", "ip link add pods up address 02:00:00:00:00:01 type bridge")
        run(f"ip address add {SERVICE_ADDRESS}/24 dev pods")
        for name in ("bin", "essential"):
            (directory / name).mkdir()
        for binary in binaries:
            shutil.copy(binary, directory / "bin")
        for path in map(pathlib.Path, subprocess.check_output(["dpkg", "-L", *ESSENTIAL], text=True).splitlines()):
            if str(path.parent) in ("/bin", "/usr/bin"):
                (directory / "essential" / path.name).symlink_to(path)
        (directory / "hosts").write_text("127.0.0.1 localhost\n")
        self.api = http.server.ThreadingHTTPServer(("127.0.0.1", 0), ApiHandler)
        self.service = socketserver.ThreadingTCPServer((SERVICE_ADDRESS, 2181), ServiceHandler)
        for server in (self.api, self.service):
            server.cluster, server.daemon_threads = self, True
            threading.Thread(target=server.serve_forever, daemon=True).start()

    def close(self):
        self.api.shutdown()
        self.service.shutdown()
        for pod in self.pods.values():
            pod.remove()

    def claim(self, name):
        return self.directory / "claims" / name

    def project(self, name, files):
        """Create or update a ConfigMap or a Secret. Like the kubelet, switch all of its files with one link."""
        path = self.directory / "projected" / name
        version = path / f"..{time.monotonic_ns()}"
        version.mkdir(parents=True)
        for key, text in files.items():
            (version / key).write_text(text)
            if not (path / key).is_symlink():
                (path / key).symlink_to(f"..data/{key}")
        (path / "..new").symlink_to(version.name)
        (path / "..new").replace(path / "..data")

    def find(self, kind):
        return [found for found in self.objects if found["kind"] == kind]

    def helm(self, values, offline=False):
        """Install or upgrade the release. `offline` renders it as Argo CD does: without lookups, and as an installation."""
        command = ["helm", "template", "zk", CHART, "--namespace", NAMESPACE, "--values", "-"]
        if not offline:
            command += ["--dry-run=server", "--disable-openapi-validation", "--take-ownership"]
            command += ["--kube-apiserver", f"http://127.0.0.1:{self.api.server_port}"]
            command += ["--is-upgrade"] if self.statefulset else []
        environment = {"PATH": os.environ["PATH"], "HOME": self.directory}
        done = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, env=environment)
        if done.returncode != 0:
            raise Rejected(done.stderr)
        self.objects = [found for found in yaml.safe_load_all(done.stdout) if found]
        [statefulset] = self.find("StatefulSet")
        assert statefulset["spec"]["podManagementPolicy"] == "Parallel"
        for field in ("selector", "serviceName", "volumeClaimTemplates") if self.statefulset else ():
            assert statefulset["spec"][field] == self.statefulset["spec"][field], f"{field} is immutable"
        self.statefulset = statefulset
        for found in self.find("ConfigMap"):
            self.project(found["metadata"]["name"], found["data"])

    def reconcile(self):
        """Take one step as the StatefulSet controller. Return True if the rollout is complete."""
        spec = self.statefulset["spec"]
        for ordinal, pod in list(self.pods.items()):
            if pod.is_terminating and not pod.is_running():
                self.pods.pop(ordinal).remove()
            elif ordinal >= spec["replicas"] and not pod.is_terminating:
                pod.terminate()
        for ordinal in set(range(spec["replicas"])) - set(self.pods):
            self.pods[ordinal] = Pod(self, f"{self.statefulset['metadata']['name']}-{ordinal}", spec["template"])
        # The update waits neither for the surplus pods to stop, nor for unready pods with lower ordinals.
        for pod in (self.pods[ordinal] for ordinal in reversed(range(spec["replicas"]))):
            if pod.template != spec["template"] and not pod.is_terminating:
                pod.terminate()
            if not pod.is_ready:
                return False
        return len(self.pods) == spec["replicas"]

    def publish(self):
        """Update the pods' DNS names. The old address of a pod remains until its replacement is running."""
        name = self.statefulset["spec"]["serviceName"]
        [service] = [found["spec"] for found in self.find("Service") if found["metadata"]["name"] == name]
        path = self.directory / "hosts"
        old = {line.split()[1]: line.split()[0] for line in path.read_text().splitlines() if line.strip()}
        lines = ["127.0.0.1 localhost"]
        for pod in self.pods.values():
            host = f"{pod.name}.{name}.{NAMESPACE}.svc.cluster.local"
            address = pod.address if pod.is_started and not self.is_dns_stale else old.get(host)
            is_selected = service["selector"].items() <= pod.template["metadata"]["labels"].items()
            if address and is_selected and (pod.is_ready or service.get("publishNotReadyAddresses")):
                lines.append(f"{address} {host}")
        # Overwrite the file in place, because the pods have mounted this inode and must never see it empty.
        with open(path, "r+") as hosts:
            hosts.write("\n".join([*lines, ""]).ljust(2048))

    def wait(self, condition=None):
        """Run the cluster until the condition holds, by default until the rollout is complete."""
        deadline = time.monotonic() + HANG_GUARD
        while True:
            is_complete = self.reconcile()
            if condition() if condition else is_complete:
                return
            for pod in self.pods.values():
                if not pod.is_terminating:
                    pod.supervise()
            self.publish()
            assert time.monotonic() < deadline, {pod.name: pod.probe("readinessProbe") for pod in self.pods.values()}
            time.sleep(0.2)

    def delete_pods(self, *ordinals, volumes=False):
        """Kill pods, and optionally delete their volumes. The controller creates them again."""
        for ordinal in ordinals:
            self.pods.pop(ordinal).remove()
        if volumes:
            self.delete_volumes(*ordinals)

    def delete_volumes(self, *ordinals):
        for ordinal, template in itertools.product(ordinals, self.statefulset["spec"]["volumeClaimTemplates"]):
            shutil.rmtree(self.claim(f"{template['metadata']['name']}-{self.statefulset['metadata']['name']}-{ordinal}"))

    def run_cron_job(self):
        """Run one job of the CronJob. Return its exit code and its output."""
        [cron_job] = self.find("CronJob")
        pod = Pod(self, "job", cron_job["spec"]["jobTemplate"]["spec"]["template"])
        try:
            return pod.execute(*pod.container["command"])
        finally:
            pod.remove()

    def api_objects(self):
        """The API server's responses, by path."""
        versions = [path.removeprefix("apis/") for path, _, _ in RESOURCES if path.startswith("apis/")]
        groups = [{"name": name.split("/")[0], "versions": [{"groupVersion": name, "version": "v1"}]} for name in versions]
        objects = {
            "version": {"major": "1", "minor": "33", "gitVersion": "v1.33.0"},
            "api": {"versions": ["v1"]},
            "apis": {"groups": groups},
        }
        for path, kind, plural in RESOURCES:
            listed = objects.setdefault(path, {"groupVersion": path.partition("/")[2], "resources": []})
            listed["resources"].append({"name": plural, "kind": kind, "namespaced": True, "verbs": ["get", "list"]})
        pods = [{"metadata": {"name": pod.name, **pod.template["metadata"]}} for pod in self.pods.values()]
        objects[f"api/v1/namespaces/{NAMESPACE}/pods"] = {"apiVersion": "v1", "kind": "PodList", "items": pods}
        if self.statefulset:
            ready = sum(pod.is_ready for pod in self.pods.values())
            path = f"apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{self.statefulset['metadata']['name']}"
            objects[path] = {**self.statefulset, "status": {"readyReplicas": ready} if ready else {}}
        return objects


class ServiceHandler(socketserver.BaseRequestHandler):
    """Forwards a client connection to a ready pod, as the client Service does."""

    def handle(self):
        ready = [pod for pod in list(self.server.cluster.pods.values()) if pod.is_ready]
        if not ready:
            return
        with contextlib.suppress(OSError), socket.create_connection((random.choice(ready).address, 2181), 2) as pod:
            other_end = {pod: self.request, self.request: pod}
            while data := (source := select.select(list(other_end), [], [])[0][0]).recv(65536):
                other_end[source].sendall(data)


class ApiHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        found = self.server.cluster.api_objects().get(self.path.partition("?")[0].strip("/"))
        self.send_response(200 if found else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(found or {}).encode())

    def log_message(self, *_):
        pass
