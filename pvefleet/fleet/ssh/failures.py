"""Why a login or a command over SSH came to nothing, in the operator's sentences: the same for both transports."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from pvefleet.core.errors import OutcomeUnknown, TimedOut, Unreachable
from pvefleet.core.errors import UnreachableReason as Reason
from pvefleet.fleet.ssh.known_hosts import KnownHosts


class Stage(IntEnum):
    """How far an attempt to log in has come; the further, the more its failure says about the node."""

    RESOLVING = 0
    GATEWAY = 1
    CONNECTING = 2
    GREETING = 3
    LOGIN = 4


FINAL = frozenset(
    {
        Reason.HOST_KEY_UNKNOWN,
        Reason.HOST_KEY_CHANGED,
        Reason.AUTH_REJECTED,
        Reason.AUTH_TIMEOUT,
        Reason.KEY_FILE,
        Reason.GATEWAY,
    }
)
"""Reasons that another address cannot change: the same sshd, or this side, would say the same again."""

_TELLING = (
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
"""The most telling first: of several addresses' failures, this one says most about the node."""

_HINTS = {
    Reason.NAME: "check the address in hosts.toml, and name resolution on this machine",
    Reason.REFUSED: "the machine lives: on its console, `systemctl start ssh`",
    Reason.TIMEOUT: "it may be off or cut off: look at its console or BMC",
    Reason.NO_ROUTE: "check this machine's network; `alternatives` in hosts.toml names further addresses",
    Reason.NO_BANNER: "it is frozen or overloaded: look at its console or BMC",
    Reason.CLOSED: "its sshd turns logins away (too many at once, or too many that failed: wait a minute), or nothing "
    "stands behind a forwarder: look at its console or BMC",
    Reason.HOST_KEY_UNKNOWN: "`fab -H {node} cluster.trust` shows its key and pins it",
    Reason.AUTH_REJECTED: "put the public key into its authorized_keys; while pmxcfs is stopped that file is missing, "
    "unless `fab -H {node} node.prepare` was run before",
    Reason.AUTH_TIMEOUT: "pmxcfs hangs there, and the authorized keys with it: on its console, `systemctl restart "
    "pve-cluster`; `fab node.prepare` beforehand keeps a key outside of it",
    Reason.GATEWAY: "check the gateway in hosts.toml: `ssh` to it by hand",
    Reason.NO_SESSION: "its sshd is frozen or out of sessions: look at its console or BMC",
}


@dataclass(frozen=True, slots=True)
class Failure:
    """Why one attempt to log in failed.

    Attributes:
        text: continues a sentence that starts with the address.
        hint: what to do, where it is not the reason's usual one.
    """

    reason: Reason
    text: str
    hint: str = ""


OVERRUN = {
    Stage.RESOLVING: Failure(Reason.NAME, "does not resolve in time"),
    Stage.GATEWAY: Failure(Reason.GATEWAY, "is behind a gateway that does not answer"),
    Stage.CONNECTING: Failure(Reason.TIMEOUT, "does not answer"),
    Stage.GREETING: Failure(Reason.NO_BANNER, "accepts the connection, but its sshd does not speak"),
    Stage.LOGIN: Failure(Reason.AUTH_TIMEOUT, "does not decide whether to accept the key"),
}
"""Why an attempt that was still under way at the end of its time did not get further."""


def unreachable(node: str, failures: list[tuple[str, Failure]]) -> Unreachable:
    """Sum up the failures of all addresses.

    *failures* are where (``host:port`` or ``host:port via PEER``) and why, in the order tried; not empty.
    """
    where, worst = min(failures, key=lambda item: _TELLING.index(item[1].reason))
    others = [place for place, _ in failures if place != where]
    also = f" (tried too: {', '.join(others)})" if others and worst.reason not in FINAL else ""
    subject = f"{where} " if where and worst.reason not in (Reason.KEY_FILE, Reason.HOST_KEY_UNKNOWN) else ""
    hint = (worst.hint or _HINTS.get(worst.reason, "")).replace("{node}", node)
    return Unreachable(
        node,
        f"{node} cannot be reached: {subject}{worst.text}{also}",
        reason=worst.reason,
        tried=tuple(place for place, _ in failures if place),
        hint=hint,
    )


def key_unknown(known: KnownHosts) -> Failure:
    """Say that nothing is pinned for a node; no connection is needed to know that."""
    text = f"its host key is not in {known.path}"
    if known.problems:
        text = f"{text}, or in a line that is not understood: {known.problems[0]}"
    return Failure(Reason.HOST_KEY_UNKNOWN, text)


@dataclass(frozen=True, slots=True)
class Unanswered:
    """A command with a limit of *seconds* that gave no result, and the errors for what became of it."""

    node: str
    program: str
    seconds: float

    def stopped(self) -> TimedOut:
        """The node has kept the limit."""
        text = f"{self.program} on {self.node} did not end within {self.seconds:g} s and was stopped"
        return TimedOut(self.node, text, seconds=self.seconds)

    def unkillable(self) -> TimedOut:
        """The node answers, and could not keep the limit."""
        text = f"{self.program} on {self.node} did not end within {self.seconds:g} s and cannot be killed there"
        hint = "it waits for a disk or a file system; if for a hung pmxcfs, `systemctl restart pve-cluster` frees it"
        return TimedOut(self.node, text, seconds=self.seconds, hint=hint)

    def kept_open(self, status: int) -> TimedOut:
        """It has ended, and its output has not."""
        text = f"{self.program} on {self.node} ended with {status}, but something it started kept its output open"
        return TimedOut(self.node, text, seconds=self.seconds)

    def frozen(self) -> OutcomeUnknown:
        """The connection stands, and nothing comes."""
        text = f"{self.node} stopped answering while {self.program} ran; whether it took effect is not known"
        return OutcomeUnknown(self.node, text, hint="look again once the node answers")

    def no_session(self, refusal: str = "") -> Unreachable:
        """The node gave no channel for it, with or without a word."""
        text = f"{self.node} does not answer any more: {self.program} was not run"
        if refusal:
            text = f"{self.node} accepts the login, but opens no command channel ({refusal})"
        return Unreachable(self.node, text, reason=Reason.NO_SESSION, hint=_HINTS[Reason.NO_SESSION])

    def lost_before(self) -> Unreachable:
        """The connection was gone already."""
        text = f"the connection to {self.node} was lost before {self.program} was run"
        return Unreachable(self.node, text, reason=Reason.CLOSED, hint="the next attempt connects anew")

    def lost(self, status: int | None = None) -> OutcomeUnknown:
        """The connection ended under it, before or after its exit status."""
        lost, hint = f"the connection to {self.node} was lost", "look again before repeating it"
        if status is not None:
            text = f"{lost}: {self.program} ended with {status}, but its output is incomplete"
            return OutcomeUnknown(self.node, text, hint=hint)
        text = f"{lost} while {self.program} ran; whether it took effect is not known"
        return OutcomeUnknown(self.node, text, hint=f"{hint}; {self.seconds:g} s after its start it is stopped there")
