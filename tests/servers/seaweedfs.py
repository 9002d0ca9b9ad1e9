"""SeaweedFS: S3 on the server's port, and its Iceberg REST catalog on the next one. Both keys are `testing`."""

from pathlib import Path

from servers.common import Service, install_conda, listens

VERSION = "4.18"
PORTS = ["s3.port", "s3.port.iceberg", "s3.port.grpc", "master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port", "filer.port.grpc"]


def command(programs: Path, folder: Path, port: int, settings: list[str]) -> list[str]:
    options = ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=64", "-s3"]
    ports = [f"-{name}={number}" for number, name in enumerate(PORTS, port)]
    keys = ["AWS_ACCESS_KEY_ID=testing", "AWS_SECRET_ACCESS_KEY=testing"]
    return ["env", *keys, str(programs / "bin/weed"), "server", f"-dir={folder}", *options, *ports, *settings]


SERVICE = Service(
    VERSION,
    lambda folder: install_conda(folder, f"seaweedfs={VERSION}"),
    command,
    lambda port: listens(port) and listens(port + 1),
    lambda port: [f"SEAWEEDFS_URL=http://127.0.0.1:{port}"],
)
