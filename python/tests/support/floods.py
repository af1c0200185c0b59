"""Sends more requests than a node can serve within their deadlines."""

from __future__ import annotations

import contextlib
import itertools
import json
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from email.message import Message
from typing import Any

import covey

CALLERS = 60


@dataclass(frozen=True)
class Reply:
    number: int
    status: int
    headers: Message
    body: Any

    @property
    def is_shed(self) -> bool:
        return "covey-overloaded" in self.headers


def post(client: covey.Client, path: str, body: object, number: int = 0) -> Reply:
    """Posts JSON with a deadline of one second."""
    assert client.node
    return post_to(client.node.endpoint, path, body, number, timeout_ms=1_000)


def post_to(endpoint: str, path: str, body: object, number: int = 0, *, timeout_ms: int) -> Reply:
    headers = {"Content-Type": "application/json", "Connect-Timeout-Ms": str(timeout_ms)}
    url = f"http://{endpoint}{path}"
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    try:
        with urllib.request.urlopen(request, timeout=60) as reply:  # noqa: S310 (a local node)
            return Reply(number, reply.status, reply.headers, json.load(reply))
    except urllib.error.HTTPError as error:
        return Reply(number, error.code, error.headers, json.load(error))


@contextlib.contextmanager
def flood(client: covey.Client, path: str, body: Callable[[int], object]) -> Iterator[list[Reply]]:
    """Posts numbered requests from many threads, and collects the replies."""
    replies: list[Reply] = []
    numbers, stop = itertools.count(), threading.Event()

    def call() -> None:
        while not stop.wait(0.1):
            number = next(numbers)
            replies.append(post(client, path, body(number), number))

    with ThreadPoolExecutor(CALLERS) as pool:
        callers = [pool.submit(call) for _ in range(CALLERS)]
        try:
            yield replies
        finally:
            stop.set()
    for caller in callers:
        caller.result()


def served(replies: list[Reply]) -> list[Reply]:
    return [it for it in replies if it.status == 200]


def shed(replies: list[Reply]) -> list[Reply]:
    return [it for it in replies if it.is_shed]


def shed_count(client: covey.Client, label: str) -> float:
    """The node's count of shed requests in the series with this label."""
    assert client.node
    with urllib.request.urlopen(f"http://{client.node.endpoint}/metrics") as reply:
        lines = reply.read().decode().splitlines()
    counters = [line for line in lines if line.startswith("covey_shed_requests_total{")]
    return sum(float(line.rpartition(" ")[2]) for line in counters if label in line)
