"""In-memory object stores with behavior that MinIO and Azurite lack. They check no credentials."""

from __future__ import annotations

import gzip
import re
import threading
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

_MODIFIED = "Thu, 01 Jan 2026 00:00:00 GMT"


class Stub(ThreadingHTTPServer):
    """The bucket `lake`."""

    request_queue_size = 64

    def __init__(self, handler: type[_Handler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.objects: dict[str, bytes] = {}
        # The keys of the objects that are stored with `Content-Encoding: gzip`.
        self.encoded: set[str] = set()
        # The directories of a hierarchical namespace.
        self.directories: set[str] = set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: Stub
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    @property
    def key(self) -> str:
        return unquote(urlsplit(self.path).path).removeprefix("/lake").removeprefix("/")

    def reply(self, status: int, body: bytes = b"", headers: dict[str, str] | None = None) -> None:
        headers = {"Last-Modified": _MODIFIED} | (headers or {})
        if "Transfer-Encoding" in headers:
            body = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
        else:
            headers |= {"Content-Length": str(len(body)), "ETag": self.etag(self.key)}
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def etag(self, key: str) -> str:
        return f'"{zlib.crc32(self.server.objects.get(key, b""))}"'

    def send_object(self) -> None:
        content = self.server.objects.get(self.key)
        if content is None:
            self.reply(404)
        elif match := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", "")):
            first, last = int(match[1]), min(int(match[2]), len(content) - 1)
            self.reply(
                206, content[first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(content)}"}
            )
        else:
            self.reply(200, content)

    def listed(self) -> tuple[list[str], list[str]]:
        """The keys and the common prefixes of a listing."""
        query = dict(parse_qsl(urlsplit(self.path).query))
        prefix, keys, prefixes = query.get("prefix", ""), [], set()
        for key in sorted([*self.server.objects, *(f"{it}/" for it in self.server.directories)]):
            name, slash, _ = key.removeprefix(prefix).partition("/")
            if key.startswith(prefix) and slash and "delimiter" in query:
                prefixes.add(f"{prefix}{name}/")
            elif key.startswith(prefix) and key in self.server.objects:
                keys.append(key)
        return keys, sorted(prefixes)

    def log_message(self, *_: object) -> None:
        pass


class GoogleHandler(_Handler):
    """Google Cloud Storage, which decompresses an encoded object without its length, its ETag or ranges."""

    def do_GET(self) -> None:
        objects = self.server.objects
        if self.key in self.server.encoded:
            stored = objects[self.key]
            headers = {
                "Transfer-Encoding": "chunked",
                "x-goog-generation": "1767225600000000",
                "x-goog-stored-content-encoding": "gzip",
                "x-goog-stored-content-length": str(len(stored)),
            }
            self.reply(200, gzip.decompress(stored), headers)
        elif self.key:
            self.send_object()
        else:
            keys, prefixes = self.listed()
            items = [
                f"<Contents><Key>{key}</Key><Size>{len(objects[key])}</Size><ETag>{self.etag(key)}</ETag>"
                "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                for key in keys
            ]
            items += [f"<CommonPrefixes><Prefix>{it}</Prefix></CommonPrefixes>" for it in prefixes]
            self.reply(200, f"<ListBucketResult>{''.join(items)}</ListBucketResult>".encode())

    do_HEAD = do_GET  # noqa: N815


class HierarchicalAzureHandler(_Handler):
    """Azure with a hierarchical namespace: a directory stays until it is empty and deleted."""

    def do_GET(self) -> None:
        if self.key in self.server.directories:
            self.reply(200, headers={"x-ms-resource-type": "directory"})
        elif self.key:
            self.send_object()
        else:
            keys, prefixes = self.listed()
            items = [
                f"<Blob><Name>{key}</Name><Properties><Last-Modified>{_MODIFIED}</Last-Modified>"
                f"<Content-Length>{len(self.server.objects[key])}</Content-Length>"
                "<Content-Type>application/octet-stream</Content-Type></Properties></Blob>"
                for key in keys
            ]
            items += [f"<BlobPrefix><Name>{it}</Name></BlobPrefix>" for it in prefixes]
            self.reply(
                200, f"<EnumerationResults><Blobs>{''.join(items)}</Blobs></EnumerationResults>".encode()
            )

    do_HEAD = do_GET  # noqa: N815

    def do_PUT(self) -> None:
        self.server.objects[self.key] = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.directories |= {self.key[: slash.start()] for slash in re.finditer("/", self.key)}
        self.reply(201)

    def do_POST(self) -> None:
        """A batch with one deletion."""
        batch = self.rfile.read(int(self.headers["Content-Length"])).decode()
        (key,) = map(unquote, re.findall(r"DELETE /lake/([^ ?]+)", batch))
        objects, directories = self.server.objects, self.server.directories
        if any(it.startswith(f"{key}/") for it in [*objects, *directories]):
            status = "409 DirectoryIsNotEmpty"
        else:
            status = "202 Accepted" if key in objects or key in directories else "404 BlobNotFound"
            objects.pop(key, None)
            directories.discard(key)
        response = f"HTTP/1.1 {status}\r\nx-ms-version: 2023-11-03"
        part = f"Content-Type: application/http\r\nContent-ID: 0\r\n\r\n{response}"
        body = f"--batch\r\n{part}\r\n\r\n\r\n--batch--\r\n"
        self.reply(202, body.encode(), {"Content-Type": "multipart/mixed; boundary=batch"})
