"""PUT /deposits/ID queues a deposit, and is safe to retry. GET /account returns the account."""

import json
import os
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2


def execute(statement, *arguments):
    """Commits one statement, and returns its first row."""
    with closing(psycopg2.connect(os.environ["DATABASE"])) as database, database, database.cursor() as cursor:
        cursor.execute(statement, arguments)
        return cursor.fetchone() if cursor.description else None


class Handler(BaseHTTPRequestHandler):
    def do_PUT(self):
        amount = int(self.rfile.read(int(self.headers["Content-Length"])))
        deposit = self.path.removeprefix("/deposits/")
        self.respond("INSERT INTO deposits VALUES (%s, %s) ON CONFLICT DO NOTHING", deposit, amount)

    def do_GET(self):
        self.respond(
            "SELECT json_build_object('balance', balance, 'pending', "
            "(SELECT count(*) FROM deposits WHERE NOT is_credited)) FROM account"
        )

    def respond(self, statement, *arguments):
        try:
            row = execute(statement, *arguments)
        except psycopg2.Error as error:
            self.send_error(503, explain=str(error))
            return
        body = json.dumps(row[0] if row else None).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
