"""An OpenID provider on loopback whose logins succeed at once, with the claims that a test chooses."""

from __future__ import annotations

import base64
import hashlib
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

# An RSA key of two Mersenne primes, which needs no library and is no secret.
_P, _Q, _E = 2**127 - 1, 2**2203 - 1, 65537
_N, _D = _P * _Q, pow(_E, -1, (_P - 1) * (_Q - 1))
_KEY_BYTES = (_N.bit_length() + 7) // 8
_SHA256_PREFIX = bytes.fromhex("3031300d060960864801650304020105000420")

Claims = dict[str, Any]


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _sign(claims: Claims) -> str:
    message = ".".join(_encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
    digest = b"\0" + _SHA256_PREFIX + hashlib.sha256(message.encode()).digest()
    padded = int.from_bytes(b"\0\1" + digest.rjust(_KEY_BYTES - 2, b"\xff"), "big")
    return f"{message}.{_encode(pow(padded, _D, _N).to_bytes(_KEY_BYTES, 'big'))}"


class Provider(ThreadingHTTPServer):
    """Serves the named `endpoints`. A request that does not list a resource's media type gets 406."""

    def __init__(self, path: str, *endpoints: str, keys_type: str = "application/json") -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        origin = f"http://127.0.0.1:{self.server_port}"
        self.issuer, self.keys_type = origin + path, keys_type
        self.discovery = {"issuer": self.issuer, "jwks_uri": f"{origin}/keys"}
        self.discovery |= {f"{name}_endpoint": f"{origin}/{name}" for name in endpoints}
        self.id_claims: Claims = {}
        # The query of the last authorization request.
        self.login: dict[str, str] = {}
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def token(self, claims: Claims) -> str:
        """A signed token. A claim whose value is `...` is omitted."""
        now = int(time.time())
        standard = {"iss": self.issuer, "aud": "covey", "sub": "user-1", "iat": now, "exp": now + 600}
        return _sign({name: value for name, value in (standard | claims).items() if value is not ...})


class _Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        if url.path == "/keys":
            key = {"kty": "RSA", "kid": "1", "e": "AQAB", "n": _encode(_N.to_bytes(_KEY_BYTES, "big"))}
            self._send({"keys": [key]}, self.server.keys_type)
        elif url.path == "/authorization":
            login = self.server.login = dict(parse_qsl(url.query))
            query = urlencode({"code": "code-1", "state": login["state"]})
            self.send_response(302)
            self.send_header("Location", f"{login['redirect_uri']}?{query}")
            self.end_headers()
        else:
            self._send(self.server.discovery)

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        if self.path == "/device_authorization":
            codes = {"device_code": "device-1", "user_code": "ABCD", "verification_uri": self.server.issuer}
            self._send({**codes, "expires_in": 60, "interval": 1})
            return
        claims, login = self.server.id_claims, self.server.login
        if form["grant_type"] == "authorization_code":
            assert _encode(hashlib.sha256(form["code_verifier"].encode()).digest()) == login["code_challenge"]
            assert (form["code"], form["redirect_uri"]) == ("code-1", login["redirect_uri"])
            claims = {"nonce": login["nonce"], **claims}
        tokens = {
            "access_token": "opaque",
            "refresh_token": "refresh-1",
            "id_token": self.server.token(claims),
        }
        self._send({**tokens, "token_type": "Bearer", "expires_in": "600"})

    def _send(self, body: object, media_type: str = "application/json") -> None:
        if media_type not in self.headers["Accept"]:
            self.send_error(406)
            return
        self.send_response(200)
        self.send_header("Content-Type", media_type)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())
