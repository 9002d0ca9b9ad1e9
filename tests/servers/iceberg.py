"""Iceberg's reference REST catalog, with a warehouse in its folder. It checks no logins and vends no credentials."""

from pathlib import Path

from servers.common import Service, call, install_maven, listens

VERSION = "1.12.0"
ARTIFACTS = [
    f"org.apache.iceberg:iceberg-core:{VERSION}",
    f"org.apache.iceberg:iceberg-core:{VERSION}:tests",
    "org.apache.hadoop:hadoop-client-runtime:3.5.0",
    "org.eclipse.jetty:jetty-servlet:11.0.26",
    "org.xerial:sqlite-jdbc:3.55.0.0",
]


def install(folder: Path) -> None:
    install_maven(folder, *ARTIFACTS)
    call("javac", "-Xlint:all,-classfile,-path,-processing", "-Werror", "-cp", f"{folder}/libs/*", "-d", folder, Path(__file__).with_name("IcebergRest.java"))


def command(programs: Path, folder: Path, port: int, settings: list[str]) -> list[str]:
    options = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
    return ["java", *options, "-cp", f"{programs}:{programs}/libs/*", "IcebergRest", str(folder), str(port)]


SERVICE = Service(VERSION, install, command, listens, lambda port: [f"ICEBERG_URL=http://127.0.0.1:{port}"])
