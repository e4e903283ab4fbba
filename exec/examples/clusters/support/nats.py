"""A blocking client for the NATS protocol, which never reconnects or retries.

See https://docs.nats.io/reference/reference-protocols/nats-protocol.
"""

import collections
import json
import os
import socket

# `status` is the code of a control message, such as 404 for "no messages", and otherwise None.
Message = collections.namedtuple("Message", "subject reply_to status text")


class ApiError(OSError):
    """A response of JetStream with an error, whose `err_code` is in `errno`."""


class Connection:
    def __init__(self, host):
        self.inbox = f"inbox.{os.urandom(8).hex()}"
        self.requests = 0
        self.socket = socket.create_connection((host, 4222), timeout=1)
        self.input = self.socket.makefile("rb")
        options = json.dumps(dict(verbose=False, headers=True, no_responders=True))
        self.socket.sendall(f"CONNECT {options}\r\nSUB {self.inbox}.* 1\r\n".encode())

    def publish(self, subject, text="", reply_to=""):
        self.socket.sendall(f"PUB {subject} {reply_to} {len(text.encode())}\r\n{text}\r\n".encode())

    def send_request(self, subject, text):
        """Returns the subject of the reply."""
        self.requests += 1
        reply_to = f"{self.inbox}.{self.requests}"
        self.publish(subject, text, reply_to)
        return reply_to

    def messages(self):
        """Yields the messages to the inbox. Raises OSError after a second of silence, or at the end."""
        while (line := self.input.readline().decode()).endswith("\n"):
            verb, *words = line.split()
            if verb == "PING":
                self.socket.sendall(b"PONG\r\n")
            elif verb in ("MSG", "HMSG"):
                size = int(words.pop())
                header_size = int(words.pop()) if verb == "HMSG" else 0
                data = self.input.read(size + 2)
                if len(data) < size + 2:
                    break
                yield Message(
                    subject=words[0],
                    reply_to=words[2] if len(words) > 2 else None,
                    status=int(data.split()[1]) if data[:header_size].startswith(b"NATS/1.0 ") else None,
                    text=data[header_size:size].decode(errors="replace"),
                )
        raise ConnectionError("the server has closed the connection")

    def request(self, subject, text):
        """Returns the parsed response of JetStream."""
        reply_to = self.send_request(subject, text)
        message = next(it for it in self.messages() if it.subject == reply_to)
        if message.status:
            raise OSError(f"status {message.status} for {subject}")
        response = json.loads(message.text)
        if error := response.get("error"):
            raise ApiError(error.get("err_code"), error.get("description"))
        return response

    def api(self, endpoint, **arguments):
        return self.request(f"$JS.API.{endpoint}", json.dumps(arguments) if arguments else "")

    def close(self):
        self.input.close()
        self.socket.close()
