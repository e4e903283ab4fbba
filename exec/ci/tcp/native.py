"""Runs a round on Linux, in two network namespaces that a veth pair connects."""

import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import peer
from rounds import SETUP_STEPS

# Linux 6.15 and later can limit the retransmission backoff.
CAN_LIMIT_BACKOFF = Path("/proc/sys/net/ipv4/tcp_rto_max_ms").exists()
# Only the timeouts that a sequence sets may expire, however slowly the round runs.
SETTINGS = {"tcp_retries2": 255, "tcp_orphan_retries": 255, "tcp_fin_timeout": 3600}
if CAN_LIMIT_BACKOFF:
    SETTINGS["tcp_rto_max_ms"] = 1000
BACKOFF_MAX_S = 120


class Machine:
    """A network namespace and its peer process. `stack` ends both."""

    def __init__(self, number, stack):
        self.number = number
        self.stack = stack
        self.peer = None
        self.is_deaf = False
        self.holder = self.spawn(["unshare", "--net", "sh", "-c", "echo ready; exec cat"])
        if not self.holder.stdout.readline():
            raise SystemExit("cannot create a network namespace; run this test as root")
        self.enter = ["nsenter", f"--net=/proc/{self.holder.pid}/ns/net"]
        self.shell(
            *(f"echo {value} >/proc/sys/net/ipv4/{name}" for name, value in SETTINGS.items()),
            "nft 'add table ip faults; add chain ip faults input { type filter hook input priority 0; }'",
        )

    def spawn(self, command):
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def shell(self, *commands):
        subprocess.run([*self.enter, "sh", "-ec", "\n".join(commands)], check=True)

    def bring_up(self):
        other = 3 - self.number
        self.shell(
            "ip link set dev lo up",
            f"ip address add 10.0.0.{self.number}/24 dev wire",
            f"ip link set dev wire address 02:00:00:00:00:0{self.number} up",
            f"ip neighbour replace 10.0.0.{other} lladdr 02:00:00:00:00:0{other} dev wire",
        )

    def set_deaf(self, is_deaf):
        """Drops arriving packets, which, unlike taking the link down, their sender cannot notice."""
        self.is_deaf = is_deaf
        self.shell("nft add rule ip faults input iifname wire drop" if is_deaf else "nft flush chain ip faults input")

    def kill(self):
        self.peer.kill()
        self.peer.wait()
        self.peer = None

    def cut_power(self):
        """Returns the restarted machine: a new namespace, to which the link moves."""
        restarted = Machine(self.number, self.stack)
        restarted.set_deaf(self.is_deaf)
        self.shell(f"ip link set dev wire netns {restarted.holder.pid}")
        restarted.bring_up()
        self.kill()
        return restarted

    def read_output(self):
        """Returns what the peer prints until it waits."""
        lines = []
        for line in self.peer.stdout:
            if line == "waiting\n":
                return "".join(lines)
            lines.append(line)
        raise RuntimeError(f"the peer on machine {self.number} has exited")


def advance(machines):
    """Runs half a step, and returns the output."""
    running = [machine for machine in machines.values() if machine.peer]
    for machine in running:
        print(file=machine.peer.stdin, flush=True)
    return "".join(machine.read_output() for machine in running)


def inject(fault, machines):
    """Runs the first half of a step that has a fault."""
    target = machines[fault.machine]
    other = machines[3 - fault.machine]
    was_deaf = other.is_deaf
    match fault.kind:
        case "cut" | "heal":
            target.set_deaf(fault.kind == "cut")
            other.set_deaf(fault.kind == "cut")
        case "mute" | "half-open":
            other.set_deaf(True)
        case "kill":
            target.kill()
        case "power-cut":
            machines[fault.machine] = target.cut_power()
    advance(machines)
    if fault.kind == "half-open":
        # The peer has aborted its connections, and the resets are lost.
        other.set_deaf(was_deaf)


def run(round_, program):
    """Returns the output of both peers. `program` is the path of the round as JSON."""
    with ExitStack() as stack:
        machines = {number: Machine(number, stack) for number in (1, 2)}
        machines[1].shell(f"ip link add name wire type veth peer name wire netns {machines[2].holder.pid}")
        for number, machine in machines.items():
            machine.bring_up()
            machine.peer = machine.spawn([*machine.enter, sys.executable, "-S", peer.__file__, program, str(number)])
            machine.read_output()
        output = ""
        began = time.monotonic()
        for step in range(len(round_.sequences[0].steps)):
            if step in round_.faults:
                inject(round_.faults[step], machines)
                due = time.monotonic() + peer.STEP_S
            else:
                due = time.monotonic() + (peer.STEP_S if step >= SETUP_STEPS else 0)
                output += advance(machines)
            if step >= SETUP_STEPS and not CAN_LIMIT_BACKOFF:
                # A timer that doubles is due within the time for which it has run.
                due += min(time.monotonic() - began, BACKOFF_MAX_S)
            time.sleep(max(due - time.monotonic(), 1))
            output += advance(machines)
        return output
