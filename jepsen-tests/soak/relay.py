"""Delays the traffic between nodes in user space, as `covey_testkit::distance` does for Rust tests."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress

_CHUNK_BYTES = 64 << 10
# Delayed chunks in one direction of a connection.
_CHUNKS_MAX = 1_024


class Relays:
    """TCP relays on loopback, which add the same round-trip time to every connection."""

    def __init__(self, round_trip_seconds: float) -> None:
        self._delay = round_trip_seconds / 2
        self._loop = asyncio.new_event_loop()
        self._servers: list[asyncio.Server] = []
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def add(self, listen: str, target: str) -> None:
        """Forwards the connections to `listen` to `target`. Both are HOST:PORT."""
        asyncio.run_coroutine_threadsafe(self._listen(listen, target), self._loop).result()

    def close(self) -> None:
        """Closes the listeners and their connections."""
        asyncio.run_coroutine_threadsafe(self._shut_down(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _listen(self, listen: str, target: str) -> None:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError, asyncio.CancelledError):
                peer_reader, peer_writer = await asyncio.open_connection(*target.split(":"))
                await asyncio.gather(self._forward(reader, peer_writer), self._forward(peer_reader, writer))
            writer.close()

        self._servers.append(await asyncio.start_server(serve, *listen.split(":")))

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_CHUNKS_MAX)
        receiving = asyncio.create_task(self._receive(reader, chunks))
        try:
            while True:
                due, chunk = await chunks.get()
                await asyncio.sleep(due - self._loop.time())
                if not chunk:
                    return
                writer.write(chunk)
                await writer.drain()
        finally:
            receiving.cancel()
            writer.close()

    async def _receive(
        self, reader: asyncio.StreamReader, chunks: asyncio.Queue[tuple[float, bytes]]
    ) -> None:
        """Queues each chunk with the time at which it is due. An empty chunk ends the stream."""
        with suppress(OSError):
            while chunk := await reader.read(_CHUNK_BYTES):
                await chunks.put((self._loop.time() + self._delay, chunk))
        await chunks.put((self._loop.time() + self._delay, b""))

    async def _shut_down(self) -> None:
        for server in self._servers:
            server.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
