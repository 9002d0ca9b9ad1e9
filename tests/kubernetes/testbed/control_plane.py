"""Starts etcd, the API server, the controller manager and the scheduler."""

import json
import os
import secrets
import subprocess
import time

from . import api
from .layout import API_IP, AUDIT, AUTHORITY, BED, CERTIFICATE, KEY, LOGS, SERVICE_NETWORK, TOKEN, Failure, Json, call

START_SECONDS = 300
AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata", "userGroups": ["system:serviceaccounts"]}],
}
processes: dict[str, subprocess.Popen[bytes]] = {}


def kubeconfig(cluster: Json, user: Json) -> None:
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "bed", "cluster": cluster}],
        "users": [{"name": "bed", "user": user}],
        "contexts": [{"name": "bed", "context": {"cluster": "bed", "user": "bed"}}],
        "current-context": "bed",
    }
    (BED / "kubeconfig").touch(0o600)
    (BED / "kubeconfig").write_text(json.dumps(config))


def credentials() -> None:
    new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
    call(*new, "-subj", "/CN=bed", "-addext", "keyUsage=critical,keyCertSign", "-keyout", BED / "ca.key", "-out", AUTHORITY)
    new += ["-addext", f"subjectAltName=IP:{API_IP},DNS:kubernetes.default.svc", "-addext", "basicConstraints=CA:FALSE"]
    call(*new, "-subj", "/CN=kubernetes", "-CA", AUTHORITY, "-CAkey", BED / "ca.key", "-keyout", KEY, "-out", CERTIFICATE)
    TOKEN.write_text(token := secrets.token_hex(24))
    (BED / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    kubeconfig({"server": f"https://{API_IP}", "certificate-authority": str(AUTHORITY)}, {"token": token})


def spawn(name: str, flags: str) -> None:
    with (LOGS / f"{name}.log").open("w") as log:
        # Fewer garbage collections leave more of the processor to the pods.
        variables = {**os.environ, "GOGC": "300"}
        processes[name] = subprocess.Popen([name, *flags.split()], stdout=log, stderr=log, cwd=BED, env=variables)


def check() -> None:
    """Fails if one of the processes has ended."""
    for name, process in processes.items():
        if process.poll() is not None:
            raise Failure(f"{name} ended with {process.returncode}:\n{(LOGS / f'{name}.log').read_text()[-2000:]}")


def wait_for(path: str) -> None:
    deadline = time.monotonic() + START_SECONDS
    while True:
        check()
        try:
            return api.send("GET", path).close()
        except (OSError, api.Refused):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.25)


def start() -> None:
    credentials()
    (BED / "audit-policy").write_text(json.dumps(AUDIT_POLICY))
    spawn("etcd", "--data-dir /run/etcd --unsafe-no-fsync --logger zap --log-level warn")
    # The nodes never fail, so they send no heartbeats, and what would wait for those is turned off.
    spawn(
        "kube-apiserver",
        f"""--etcd-servers http://127.0.0.1:2379 --bind-address {API_IP} --advertise-address {API_IP} --secure-port 443
        --tls-cert-file {CERTIFICATE.name} --tls-private-key-file {KEY.name} --endpoint-reconciler-type none
        --service-cluster-ip-range {SERVICE_NETWORK} --authorization-mode RBAC --token-auth-file tokens.csv
        --enable-admission-plugins OwnerReferencesPermissionEnforcement --disable-admission-plugins TaintNodesByCondition
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file {CERTIFICATE.name}
        --service-account-signing-key-file {KEY.name} --enable-priority-and-fairness=false
        --audit-policy-file audit-policy --audit-log-path {AUDIT.relative_to(BED)}""",
    )
    wait_for("/readyz")
    common = "--kubeconfig kubeconfig --secure-port 0 --leader-elect=false --kube-api-qps 200"
    spawn(
        "kube-controller-manager",
        f"""{common} --controllers *,-nodelifecycle --root-ca-file {AUTHORITY.name}
        --service-account-private-key-file {KEY.name} --flex-volume-plugin-dir flex""",
    )
    spawn("kube-scheduler", common)
    wait_for("/api/v1/namespaces/default/serviceaccounts/default")
