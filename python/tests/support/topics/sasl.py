"""The server side of SASL PLAIN, SCRAM and OAUTHBEARER, for one user."""

from __future__ import annotations

import base64
import hashlib
import hmac

USER, PASSWORD, TOKEN = "covey", "correct-horse", "a.bearer.token"
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
_SALT, _ITERATIONS = b"salt", 4096


class Login:
    """One connection's exchange."""

    def __init__(self, mechanism: str) -> None:
        self.mechanism, self.is_complete = mechanism, False
        self._transcript = b""

    def step(self, message: bytes) -> bytes | None:
        """The response, or `None` if the credentials are wrong."""
        if self.mechanism == "PLAIN":
            self.is_complete = message == f"\0{USER}\0{PASSWORD}".encode()
        elif self.mechanism == "OAUTHBEARER":
            self.is_complete = f"\x01auth=Bearer {TOKEN}\x01".encode() in message
        else:
            return self._verify(message) if self._transcript else self._challenge(message)
        return b"" if self.is_complete else None

    def _challenge(self, message: bytes) -> bytes | None:
        bare = message.removeprefix(b"n,,")
        user, nonce = bare.split(b",")[:2]
        challenge = nonce + b"server,s=" + base64.b64encode(_SALT) + f",i={_ITERATIONS}".encode()
        self._transcript = bare + b"," + challenge
        return challenge if user == f"n={USER}".encode() else None

    def _verify(self, message: bytes) -> bytes | None:
        digest = "sha" + self.mechanism[-3:]
        final, _, proof = message.rpartition(b",p=")
        transcript = self._transcript + b"," + final
        salted = hashlib.pbkdf2_hmac(digest, PASSWORD.encode(), _SALT, _ITERATIONS)
        client_key = hmac.digest(salted, b"Client Key", digest)
        signature = hmac.digest(hashlib.new(digest, client_key).digest(), transcript, digest)
        expected = bytes(left ^ right for left, right in zip(client_key, signature, strict=True))
        self.is_complete = base64.b64decode(proof) == expected
        server_signature = hmac.digest(hmac.digest(salted, b"Server Key", digest), transcript, digest)
        return b"v=" + base64.b64encode(server_signature) if self.is_complete else None
