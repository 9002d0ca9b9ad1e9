"""killer.py KILLS BYTES SEED COMMAND...: a proxy in front of a service, which kills it in the middle of calls.

The kills are spread over the first BYTES bytes that pass once a call has carried rows. Prints its port, then a line for each
kill, and ends when standard input closes.
"""

import asyncio
import os
import random
import sys


class Killer:
    def __init__(self, kills: int, total: int, seed: int, command: list[str]) -> None:
        chance = random.Random(seed)
        self.gaps = [total / max(kills, 1) * chance.uniform(0.5, 1.5) for _ in range(kills)]
        self.command = command
        self.counting = False
        self.port: int | None = None

    async def supervise(self, started: asyncio.Event) -> None:
        env = {**os.environ, "CONVEYOR_SERVICE_PORT": "0"}
        while True:
            self.process = await asyncio.create_subprocess_exec(*self.command, env=env, stderr=asyncio.subprocess.PIPE)
            assert self.process.stderr
            line = await self.process.stderr.readline()
            assert b"listens on" in line, line + await self.process.stderr.read()
            self.port = int(line.rsplit(b":", 1)[1])
            started.set()
            said = await self.process.stderr.read()
            await self.process.wait()
            assert self.port is None, f"the service ended by itself: {said!r}"

    async def connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            if port := self.port:
                from_service, to_service = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(self.copy(reader, to_service, port), self.copy(from_service, writer, port))
        except OSError:
            pass
        finally:
            writer.close()

    async def copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, port: int) -> None:
        try:
            while (data := await reader.read(2048)) and self.port == port:
                self.counting = self.counting or b'"op":' in data
                if self.counting and self.gaps:
                    self.gaps[-1] -= len(data)
                    if self.gaps[-1] < 0:
                        self.gaps.pop()
                        self.port = None
                        self.process.kill()
                        print("killed", flush=True)
                        break
                writer.write(data)
                await writer.drain()
        finally:
            writer.close()


async def main() -> None:
    killer = Killer(int(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), sys.argv[4:])
    started = asyncio.Event()
    supervisor = asyncio.create_task(killer.supervise(started))
    await asyncio.wait([supervisor, asyncio.create_task(started.wait())], return_when=asyncio.FIRST_COMPLETED)
    if not supervisor.done():
        server = await asyncio.start_server(killer.connect, "127.0.0.1", 0)
        print(server.sockets[0].getsockname()[1], flush=True)
        closed = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
        await asyncio.wait([supervisor, closed], return_when=asyncio.FIRST_COMPLETED)
    if supervisor.done():
        print(repr(supervisor.exception()), file=sys.stderr, flush=True)
    elif killer.process.returncode is None:
        killer.process.kill()
    os._exit(supervisor.done())


asyncio.run(main())
