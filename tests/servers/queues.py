"""NATS with JetStream, RabbitMQ, and moto, which imitates SQS and S3."""

import os
import sys
from pathlib import Path

from servers.common import Service, call, install_conda, listens, reserved_port

NATS, RABBITMQ, MOTO = "2.15.4", "4.2.5", "5.2.7"


def install_nats(folder: Path) -> None:
    call("env", f"GOBIN={folder}", "go", "install", f"github.com/nats-io/nats-server/v2@v{NATS}")


def nats_command(programs: Path, folder: Path, port: int, settings: list[str]) -> list[str]:
    lines = [f"listen = 127.0.0.1:{port}", f'jetstream {{store_dir = "{folder}"}}', *settings]
    (folder / "nats.conf").write_text("\n".join(lines) + "\n")
    return [str(programs / "nats-server"), "--config", str(folder / "nats.conf")]


def rabbitmq_command(programs: Path, folder: Path, port: int, settings: list[str]) -> list[str]:
    (folder / "rabbitmq.conf").write_text("\n".join([f"listeners.tcp.1 = 127.0.0.1:{port}", *settings]) + "\n")
    variables = {
        "PATH": f"{programs / 'conda' / 'bin'}:{os.environ['PATH']}",
        "HOME": folder,
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": reserved_port(),
        "RABBITMQ_DIST_PORT": reserved_port(),
        "RABBITMQ_NODENAME": "test@localhost",
        "RABBITMQ_CONF_ENV_FILE": os.devnull,
        "RABBITMQ_CONFIG_FILE": folder / "rabbitmq.conf",
        "RABBITMQ_ENABLED_PLUGINS_FILE": folder / "plugins",
        "RABBITMQ_MNESIA_BASE": folder / "data",
        "RABBITMQ_LOG_BASE": folder / "logs",
        # Its script then becomes the server, instead of starting a child.
        "RUNNING_UNDER_SYSTEMD": "1",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
    }
    # Erlang's port mapper would otherwise outlive the server.
    script = "setpriv --pdeathsig KILL epmd & until epmd -names; do sleep 0.1; done; exec rabbitmq-server"
    return ["env", *(f"{name}={value}" for name, value in variables.items()), "sh", "-c", script]


def install_moto(folder: Path) -> None:
    call(sys.executable, "-m", "venv", folder)
    call(folder / "bin/pip", "install", "--quiet", "--no-compile", f"moto[s3,sqs]=={MOTO}", "flask", "flask-cors")


def moto_command(programs: Path, _folder: Path, port: int, _settings: list[str]) -> list[str]:
    # It is installed without bytecode, so the first start must write that of the few modules that it uses.
    return ["env", "PYTHONDONTWRITEBYTECODE=", "AWS_EC2_METADATA_DISABLED=true", str(programs / "bin/moto_server"), "-H", "127.0.0.1", "-p", str(port)]


def moto_addresses(port: int) -> list[str]:
    return [f"AWS_ENDPOINT_URL=http://127.0.0.1:{port}", "AWS_ACCESS_KEY_ID=testing", "AWS_SECRET_ACCESS_KEY=testing"]


SERVICES = {
    "nats": Service(NATS, install_nats, nats_command, listens, lambda port: [f"NATS_URL=nats://127.0.0.1:{port}"]),
    "rabbitmq": Service(
        RABBITMQ,
        lambda folder: install_conda(folder, f"rabbitmq-server={RABBITMQ}"),
        rabbitmq_command,
        listens,
        lambda port: [f"RABBITMQ_URL=amqp://127.0.0.1:{port}"],
    ),
    "moto": Service(MOTO, install_moto, moto_command, listens, moto_addresses),
}
