"""The OpenID provider of the guides: `python openid_provider.py FILE` writes a token there, and serves its key."""

import json
import ssl
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

ISSUER = "https://login.example.org/realms/mail"
KEY = rsa.generate_private_key(65537, 2048)


class ProviderHandler(BaseHTTPRequestHandler):
    """Answers with one document that is both the provider's description and its set of keys."""

    def do_GET(self) -> None:
        key = json.loads(jwt.algorithms.RSAAlgorithm.to_jwk(KEY.public_key())) | {"kid": "one"}
        body = json.dumps({"issuer": ISSUER, "jwks_uri": f"{ISSUER}/keys", "keys": [key]}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("/srv/others.pem", "/srv/others.key")
    server = HTTPServer(("127.0.0.2", 443), ProviderHandler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    claims = {"iss": ISSUER, "aud": "mail", "sub": "1", "email": "you@example.org", "email_verified": True}
    Path(sys.argv[1]).write_text(jwt.encode({**claims, "exp": int(time.time()) + 3600}, KEY, "RS256", {"kid": "one"}))
    server.serve_forever()
