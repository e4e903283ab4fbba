"""A minimal client for Garage's admin API, and for S3 with AWS Signature Version 4."""

import contextlib
import hashlib
import hmac
import http.client
import json
import time

KEY_ID = "GK" + "0" * 24
SECRET = "0" * 64


def request(connection, method, path, body, headers):
    """Returns the body of the response, or raises an OSError unless the request has succeeded."""
    connection.request(method, path, body, headers)
    response = connection.getresponse()
    text = response.read().decode(errors="replace")
    if response.status >= 300:
        raise OSError(f"{method} {path}: {response.status} {text}")
    return text


def admin(host, endpoint, body=None):
    """Calls the admin API: with POST if there is a body, and otherwise with GET."""
    with contextlib.closing(http.client.HTTPConnection(host, 3903, timeout=2)) as connection:
        method = "POST" if body else "GET"
        headers = {"Authorization": "Bearer test"}
        return json.loads(request(connection, method, f"/v2/{endpoint}", body and json.dumps(body), headers))


def s3(connection, method, path, body=None, query=""):
    """Sends a signed request. The query must be in canonical form."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/garage/s3/aws4_request"
    headers = {"host": connection.host, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
    names = ";".join(headers)
    lines = [method, path, query, *map(":".join, headers.items()), "", names, "UNSIGNED-PAYLOAD"]
    digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()
    key = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    credential = f"Credential={KEY_ID}/{scope},SignedHeaders={names},Signature={key.hex()}"
    headers["authorization"] = f"AWS4-HMAC-SHA256 {credential}"
    return request(connection, method, f"{path}?{query}", body, headers)
