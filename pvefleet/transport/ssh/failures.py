"""Error messages for failed SSH logins and commands, shared by both SSH transports."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from pvefleet.core.advice import Hint, hint_steps, native_step, pvefleet_step, remark
from pvefleet.core.errors import OutcomeUnknown, TimedOut, Unreachable
from pvefleet.core.errors import UnreachableReason as Reason
from pvefleet.core.task_call import TaskCall
from pvefleet.transport.ssh.known_hosts import KnownHosts


class LoginStage(IntEnum):
    """The stages of a login attempt. A failure at a later stage reveals more about the node."""

    RESOLVING = 0
    GATEWAY = 1
    CONNECTING = 2
    GREETING = 3
    LOGIN = 4


FINAL_REASONS = frozenset(
    {
        Reason.HOST_KEY_UNKNOWN,
        Reason.HOST_KEY_CHANGED,
        Reason.AUTH_REJECTED,
        Reason.AUTH_TIMEOUT,
        Reason.KEY_FILE,
        Reason.GATEWAY,
    }
)
"""Reasons that apply to every address, because they come from the node's sshd or from the local configuration."""

_BY_RELEVANCE = (
    Reason.KEY_FILE,
    Reason.HOST_KEY_CHANGED,
    Reason.HOST_KEY_UNKNOWN,
    Reason.AUTH_REJECTED,
    Reason.AUTH_TIMEOUT,
    Reason.NO_BANNER,
    Reason.CLOSED,
    Reason.REFUSED,
    Reason.TIMEOUT,
    Reason.NO_ROUTE,
    Reason.NAME,
    Reason.GATEWAY,
    Reason.NOT_TRIED,
)
"""Reasons from most to least informative. If several addresses fail, the most informative failure is reported."""

_PREPARE = TaskCall("-H {node} node.prepare")
_HINTS: dict[Reason, Hint] = {
    Reason.NAME: "check the address in hosts.toml, and name resolution on this workstation",
    Reason.REFUSED: native_step(
        "{node} is up, but sshd is not running. On its console, run",
        "systemctl start ssh",
        node="{node}",
    ),
    Reason.TIMEOUT: "{node} may be powered off or isolated from the network: check its console or BMC",
    Reason.NO_ROUTE: "check this workstation's network, or add other addresses to 'alternatives' in hosts.toml",
    Reason.NO_BANNER: "{node} may be frozen or overloaded: check its console or BMC",
    Reason.CLOSED: "sshd may be limiting logins (too many at once, or too many failures): retry in a minute. If the "
    "address is a forwarded port, {node} may be down: check its console or BMC",
    Reason.HOST_KEY_UNKNOWN: pvefleet_step("review and trust the host key", TaskCall("-H {node} cluster.trust")),
    Reason.AUTH_REJECTED: pvefleet_step(
        "add your public key to authorized_keys on {node}. That file is unavailable while pmxcfs (/etc/pve) is "
        "stopped, unless this was run beforehand",
        _PREPARE,
    ),
    Reason.AUTH_TIMEOUT: (
        remark("{node} is overloaded, or pmxcfs (/etc/pve), which holds authorized_keys, hangs"),
        native_step(
            "run there",
            "systemctl restart pve-cluster",
            node="{node}",
            condition="If top on the console of {node} shows idle CPUs",
        ),
        pvefleet_step("store a key outside pmxcfs", _PREPARE, condition="To avoid this in the future"),
    ),
    Reason.GATEWAY: "check the gateway in hosts.toml, and try to log in to it with ssh",
    Reason.NO_SESSION: "sshd on the node is frozen or has reached its session limit: check the node's console or BMC",
}
REVOKED_KEY_HINT = "do not log in to this host until you know why it uses a revoked key"


@dataclass(frozen=True, slots=True)
class LoginFailure:
    """The reason why a login attempt failed.

    Attributes:
        text: the cause, as it is printed after the address and a colon.
        hint: what to do, if that differs from the default hint for the reason.
    """

    reason: Reason
    text: str
    hint: Hint = ""


CONNECTION_REFUSED = LoginFailure(Reason.REFUSED, "connection refused (sshd is not listening)")
KEY_REJECTED = LoginFailure(Reason.AUTH_REJECTED, "SSH key rejected (permission denied)")
JUMP_FAILED = LoginFailure(Reason.NO_ROUTE, "the jump host could not connect to this address")
NO_DIRECT_ROUTE = LoginFailure(
    Reason.NOT_TRIED,
    "hosts.toml allows no direct connection (direct = false), and no other node served as a jump host",
    "forward a port to {node}, then set its address in hosts.toml and remove direct = false",
)
JUMP_PROHIBITED = LoginFailure(Reason.NO_ROUTE, "the jump host does not allow TCP forwarding (AllowTcpForwarding)")

TIMEOUT_FAILURES = {
    LoginStage.RESOLVING: LoginFailure(Reason.NAME, "host name lookup timed out"),
    LoginStage.GATEWAY: LoginFailure(Reason.GATEWAY, "the SSH gateway did not respond"),
    LoginStage.CONNECTING: LoginFailure(Reason.TIMEOUT, "SSH connection timed out"),
    LoginStage.GREETING: LoginFailure(Reason.NO_BANNER, "TCP connection accepted, but no SSH banner received"),
    LoginStage.LOGIN: LoginFailure(Reason.AUTH_TIMEOUT, "SSH authentication timed out"),
}
"""The failure of an attempt that timed out, by the stage that it had reached."""


def unreachable(node: str, failures: list[tuple[str, LoginFailure]]) -> Unreachable:
    """Combine the failures of all routes into one error.

    *failures* are pairs of a route (``host:port`` or ``host:port via PEER``) and its failure, in the order tried.
    There are none if the node has no route.
    """
    failures = failures or [("", NO_DIRECT_ROUTE)]
    worst_route, worst = min(failures, key=lambda item: _BY_RELEVANCE.index(item[1].reason))
    others = [route for route, _ in failures if route != worst_route]
    also = f" (also tried: {', '.join(others)})" if others and worst.reason not in FINAL_REASONS else ""
    subject = (
        f"{worst_route}: " if worst_route and worst.reason not in (Reason.KEY_FILE, Reason.HOST_KEY_UNKNOWN) else ""
    )
    steps = hint_steps(worst.hint or _HINTS.get(worst.reason, ""))
    hint = tuple(step.map(lambda text: text.replace("{node}", node)) for step in steps)
    return Unreachable(
        node,
        f"{node} is unreachable: {subject}{worst.text}{also}",
        reason=worst.reason,
        tried=tuple(route for route, _ in failures if route),
        hint=hint,
    )


def key_unknown(known: KnownHosts) -> LoginFailure:
    """Return the failure for a node that has no pinned host key. This can be detected without connecting."""
    text = f"its SSH host key is not in {known.path}"
    if known.problems:
        text = f"{text}, or is on a line that could not be parsed: {known.problems[0]}"
    return LoginFailure(Reason.HOST_KEY_UNKNOWN, text)


@dataclass(frozen=True, slots=True)
class CommandErrors:
    """Builds the errors for a command that gave no result. *seconds* is the command's timeout."""

    node: str
    program: str
    seconds: float

    def stopped(self) -> TimedOut:
        """Return the error for a command that the node stopped at its timeout."""
        text = f"{self.program} on {self.node} timed out after {self.seconds:g} s and was stopped"
        return TimedOut(self.node, text, seconds=self.seconds)

    def unkillable(self) -> TimedOut:
        """Return the error for a command that timed out and that the node, although responsive, cannot kill."""
        text = f"{self.program} on {self.node} timed out after {self.seconds:g} s and cannot be killed"
        hint = native_step(
            f"the process is blocked on a disk or file system; if pmxcfs hangs, run on {self.node}",
            "systemctl restart pve-cluster",
            node=self.node,
        )
        return TimedOut(self.node, text, seconds=self.seconds, hint=hint)

    def kept_open(self, status: int) -> TimedOut:
        """Return the error for a command that has exited while its output is still open."""
        text = f"{self.program} on {self.node} exited with code {status}, but a child process kept its output open"
        return TimedOut(self.node, text, seconds=self.seconds)

    def frozen(self) -> OutcomeUnknown:
        """Return the error for a connection that is still open but no longer responds."""
        text = f"{self.node} stopped responding while {self.program} was running; the outcome is unknown"
        return OutcomeUnknown(self.node, text, hint=f"check the result when {self.node} responds again")

    def no_session(self, refusal: str = "") -> Unreachable:
        """Return the error for a node that did not open a channel, with an explicit *refusal* or without a reply."""
        text = f"{self.node} has stopped responding: {self.program} was not run"
        if refusal:
            text = f"{self.node} accepted the SSH login, but did not open a session ({refusal})"
        return Unreachable(self.node, text, reason=Reason.NO_SESSION, hint=_HINTS[Reason.NO_SESSION])

    def local_hang(self) -> Unreachable:
        """Return the error for a command that was not sent, because the local ``ssh`` process does not respond."""
        text = f"the ssh process for {self.node} on this host stopped responding: {self.program} was not run"
        return Unreachable(self.node, text, reason=Reason.NOT_TRIED, hint="retry; the next attempt starts a new one")

    def lost_before(self) -> Unreachable:
        """Return the error for a connection that was lost before the command was sent."""
        text = f"the connection to {self.node} was lost before {self.program} was run"
        return Unreachable(self.node, text, reason=Reason.CLOSED, hint="retry; the next attempt opens a new connection")

    def lost(self, status: int | None = None) -> OutcomeUnknown:
        """Return the error for a connection that was lost during the command, before or after its exit *status*."""
        lost, hint = f"the connection to {self.node} was lost", "check the result before you repeat the command"
        if status is not None:
            text = f"{lost}: {self.program} exited with code {status}, but its output is incomplete"
            return OutcomeUnknown(self.node, text, hint=hint)
        text = f"{lost} while {self.program} was running; the outcome is unknown"
        return OutcomeUnknown(self.node, text, hint=f"{hint}; the node stops it {self.seconds:g} s after it started")
