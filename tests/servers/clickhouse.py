"""ClickHouse's own HTTP interface. No registry has a current server, but chDB's library runs `clickhouse-local`, which can listen.

It has no replicated tables and no TLS. It cannot create row policies either, so the user `tenant` has a fixed one: of the tables
`tenants.t` and `tenants.log`, it sees the rows with `n >= 10`.
"""

import sys
from pathlib import Path

from servers.common import PASSWORD, Service, call, listens

PACKAGE, VERSION = "@chdb/lib-linux-x64-gnu", "26.7.3-stable.1"
MAIN = """
import ctypes, sys
chdb, words = ctypes.CDLL(sys.argv[1]), [word.encode() for word in sys.argv[1:]]
chdb.chdb_query_cmdline.restype, chdb.chdb_result_error.restype = ctypes.c_void_p, ctypes.c_char_p
ended = chdb.chdb_query_cmdline(len(words), (ctypes.c_char_p * len(words))(*words))
sys.exit(str(chdb.chdb_result_error(ctypes.c_void_p(ended))))
"""


def install(folder: Path) -> None:
    call("npm", "install", "--prefix", folder, "--ignore-scripts", f"{PACKAGE}@{VERSION}")


def command(programs: Path, folder: Path, port: int, settings: list[str]) -> list[str]:
    account = "<networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota>"
    users = f"<default><password/>{account}</default><conveyor><password>{PASSWORD}</password>{account}</conveyor>"
    policies = "".join(f"<{table}><filter>n >= 10</filter></{table}>" for table in ("t", "log"))
    users += f"<tenant><password>{PASSWORD}</password>{account}<databases><tenants>{policies}</tenants></databases></tenant>"
    server = "".join(f"<{name}>{value}</{name}>" for name, value in (setting.split("=", 1) for setting in settings))
    files = {
        "users.xml": f"<profiles><default/></profiles><quotas><default/></quotas><users>{users}</users>",
        "config.xml": f"<users_config>{folder / 'users.xml'}</users_config>{server}",
    }
    for name, content in files.items():
        (folder / name).write_text(f"<clickhouse>{content}</clickhouse>")
    # It listens only while its queries run.
    queries = "SYSTEM START LISTEN HTTP; SELECT sleep(1) FROM system.numbers SETTINGS max_block_size = 1 FORMAT Null"
    options = [f"--config-file={folder / 'config.xml'}", f"--path={folder / 'data'}", "--listen_host=127.0.0.1", f"--http_port={port}"]
    return [sys.executable, "-c", MAIN, str(programs / "node_modules" / PACKAGE / "libchdb.so"), *options, f"--query={queries}"]


SERVICE = Service(
    VERSION, install, command, listens, lambda port: [f"CLICKHOUSE_URL=http://127.0.0.1:{port}", f"CLICKHOUSE_PASSWORD={PASSWORD}"]
)
