"""Usage: workload.py ADAPTER [OPTION]...

Commits numbered transactions to an embedded store in the working directory, forever. Between commits,
it runs the store's maintenance, verifies the contents and reopens the store.

  --create          Create the store, and exit
  --check           Open and verify the store, print the number of its last transaction, and exit
  --variant=TEXT    Pass this configuration to the adapter
  --on-error=retry  Keep using the open store after an error (default: exit)
  --threads=2       Maintain and verify the store concurrently with commits (default: 1)
  --pause=SECONDS   Wait this long between commits, on average (default: 0.1)
"""

# Every simulated restart pays for the imports, so argparse is avoided, and rarely used modules load late.
import os
import random
import sys
import time

# The value of this key is a seed and the number of the last transaction, which determine all other keys.
HEAD = 0
KEYS = 40
COMMIT_ATTEMPTS = 4
RETRY_DELAY_SECONDS = 0.05


def emit(line):
    """Prints a line with one system call, so that neither a crash nor another thread splits it."""
    os.write(1, f"{line}\n".encode())


def always(condition, message, **details):
    """Fails the run unless `condition` holds, with an assertion in the format of the Antithesis SDKs."""
    if not condition:
        import json

        fields = dict(assert_type="always", message=message, condition=False, details=details)
        emit(json.dumps({"antithesis_assert": fields}))
        os._exit(1)


def transaction(seed, number):
    """Returns the changes of a transaction: for each key, up to 32 KiB of text, or None to delete it."""
    if number == 0:
        return {HEAD: "0 0"}
    generator = random.Random(seed << 32 | number)
    changes = {HEAD: f"{seed} {number}"}
    for _ in range(generator.randint(1, 4)):
        key = generator.randint(1, KEYS)
        padding = generator.randbytes(int(2 ** generator.uniform(0, 14))).hex()
        changes[key] = f"{number}:{padding}" if generator.random() < 0.8 else None
    return changes


def verify(store, at_least=0):
    """Checks that the store has exactly the contents after some transaction. Returns its seed and number."""
    rows = sorted(store.scan())
    always(rows, "the store is not empty")
    head = dict(rows).get(HEAD, "").split()
    always(len(head) == 2 and all(map(str.isdecimal, head)), "the store names its last transaction")
    seed, number = map(int, head)
    always(number >= at_least, "a read sees every acknowledged commit", read=number, acknowledged=at_least)

    contents = {}
    for earlier in range(number + 1):
        contents.update(transaction(seed, earlier))
    expected = sorted(row for row in contents.items() if row[1] is not None)
    wrong_keys = sorted({row[0] for row in rows + expected if rows.count(row) != expected.count(row)})
    always(not wrong_keys, "transactions are atomic and intact", transaction=number, wrong_keys=wrong_keys)
    return seed, number


class Workload:
    """Drives one store from its opening until the process ends."""

    def __init__(self, adapter, options):
        self.adapter = adapter
        self.options = options
        # The last commit that this process has acknowledged. A recovered commit may not be durable.
        self.acknowledged = 0
        self.open()

    def open(self):
        self.store = self.adapter.Store(self.options["--variant"], create=False)
        self.seed, self.number = verify(self.store, self.acknowledged)
        emit(f"opened: the last transaction is {self.number}")
        if self.number == 0:
            self.seed = random.getrandbits(32)

    def run(self):
        while True:
            if self.options["--threads"] == "2":
                import threading

                threading.excepthook = lambda failure: crash(*failure[:3])
                thread = threading.Thread(target=self.maintain_or_verify)
                thread.start()
                self.commit()
                thread.join()
            else:
                self.commit()
                self.maintain_or_verify()
            time.sleep(random.uniform(0.5, 1.5) * float(self.options["--pause"]))
            if random.random() < 0.15:
                self.store.close()
                self.open()

    def commit(self):
        """Records the next transaction as an increment, so that a lost commit makes the counter repeat.

        A failed commit may have taken effect. A retry is still the same increment, because it writes the
        same values. If the process ends first, the checker accepts both outcomes.
        """
        changes = transaction(self.seed, self.number + 1)
        emit('{"type": "invoke", "f": "increment"}')
        failures = 0
        while True:
            try:
                self.store.commit(changes)
                break
            except Exception as error:
                if not self.is_busy(error):
                    failures += 1
                if failures == COMMIT_ATTEMPTS or not self.is_tolerated(error):
                    raise
                emit(f"retrying the commit after {error!r}")
                time.sleep(RETRY_DELAY_SECONDS)
        self.number += 1
        self.acknowledged = self.number
        emit(f'{{"type": "ok", "f": "increment", "value": {self.number}}}')

    def maintain_or_verify(self):
        choice = random.random()
        try:
            if choice < 0.3:
                emit("maintenance")
                self.store.maintain()
            elif choice < 0.4:
                verify(self.store, self.acknowledged)
        except Exception as error:
            if not self.is_tolerated(error):
                raise
            emit(f"continuing after {error!r}")

    def is_busy(self, error):
        """Returns whether `error` only reports a conflict with the other thread."""
        messages = getattr(self.adapter, "BUSY", [])
        return self.options["--threads"] == "2" and any(text in repr(error) for text in messages)

    def is_tolerated(self, error):
        return self.options["--on-error"] == "retry" or self.is_busy(error)


def crash(*exception):
    """Reports an uncaught exception, and exits without closing the store.

    The simulator fails the run unless this process has just encountered an injected disk error.
    """
    sys.__excepthook__(*exception)
    os._exit(1)


def parse_options(arguments):
    options = {"--variant": "", "--on-error": "exit", "--threads": "1", "--pause": "0.1"}
    choices = ["--create", "--check", "--on-error=exit", "--on-error=retry", "--threads=1", "--threads=2"]
    for argument in arguments:
        if argument not in choices and not argument.startswith(("--variant=", "--pause=")):
            sys.exit(f"unknown option {argument}\n\n{__doc__}")
        name, _, value = argument.partition("=")
        options[name] = value
    return options


def main():
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    options = parse_options(sys.argv[2:])
    sys.excepthook = crash
    sys.path.insert(1, os.path.join(sys.path[0], "deps", "python"))
    adapter = __import__(f"adapters.{sys.argv[1]}", fromlist=["Store"])

    if "--create" in options:
        store = adapter.Store(options["--variant"], create=True)
        store.commit(transaction(0, 0))
        store.close()
    elif "--check" in options:
        Workload(adapter, options).store.close()
    else:
        Workload(adapter, options).run()


if __name__ == "__main__":
    main()
