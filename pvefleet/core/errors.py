"""The errors of pvefleet, each with its exit code. Only the command line layer turns an error into an exit."""

from __future__ import annotations

from enum import IntEnum, StrEnum
from typing import Any

from pvefleet.core.advice import Hint, hint_steps, hint_text, with_safe_end


class ExitCode(IntEnum):
    """Exit codes of every command, whether started by ``fab``, ``inv`` or the node bundle."""

    OK = 0
    BUG = 1
    USAGE = 2
    REFUSED = 3
    WARNING = 4
    CRITICAL = 5
    NO_NODE_READ = 11
    NOT_UNDERSTOOD = 13
    STOPPED_MIDWAY = 20
    NEEDS_HANDS = 21
    OUTCOME_UNKNOWN = 22
    INTERRUPTED = 130


EXIT_CODE_MEANINGS = {
    ExitCode.OK: "done, or healthy",
    ExitCode.BUG: "invalid command line, or a bug",
    ExitCode.USAGE: "invalid argument or hosts.toml",
    ExitCode.REFUSED: "refused; no changes were made",
    ExitCode.WARNING: "warnings",
    ExitCode.CRITICAL: "critical findings",
    ExitCode.NO_NODE_READ: "no node reachable",
    ExitCode.NOT_UNDERSTOOD: "unparsable output",
    ExitCode.STOPPED_MIDWAY: "stopped midway; can be resumed",
    ExitCode.NEEDS_HANDS: "manual intervention required",
    ExitCode.OUTCOME_UNKNOWN: "outcome unknown",
    ExitCode.INTERRUPTED: "interrupted",
}
"""The meaning of each exit code, for the help page."""

_PRECEDENCE = (
    ExitCode.BUG,
    ExitCode.OUTCOME_UNKNOWN,
    ExitCode.NEEDS_HANDS,
    ExitCode.STOPPED_MIDWAY,
    ExitCode.NOT_UNDERSTOOD,
    ExitCode.NO_NODE_READ,
    ExitCode.CRITICAL,
    ExitCode.WARNING,
)


def worst_exit(codes: list[ExitCode]) -> ExitCode:
    """Return the worst of *codes*, in the order 1, 22, 21, 20, 13, 11, 5, 4; otherwise the first code, or 0."""
    for code in _PRECEDENCE:
        if code in codes:
            return code
    return codes[0] if codes else ExitCode.OK


class PvefleetError(Exception):
    """Base class of all expected errors: a one-sentence message, and an optional hint on what to do next."""

    exit_code: ExitCode = ExitCode.BUG

    def __init__(self, message: str, *, hint: Hint = (), findings: tuple[Any, ...] = ()) -> None:
        super().__init__(message)
        self.message, self.findings = message, findings
        self.advice = with_safe_end(hint_steps(hint))

    @property
    def hint(self) -> str:
        """The advice as one line of text."""
        return hint_text(self.advice)


class UsageError(PvefleetError):
    """The command line is invalid: for example an unknown name, targets in two clusters, or a missing option."""

    exit_code = ExitCode.USAGE


class InventoryError(PvefleetError):
    """hosts.toml is missing, is not valid TOML, or contains a key or value that is not allowed."""

    exit_code = ExitCode.USAGE


class Refused(PvefleetError):
    """The command was refused or declined; nothing was changed."""

    exit_code = ExitCode.REFUSED


class UnknownResult(Refused):
    """A result depends on a source that was not read."""


class SourceUnread(Refused):
    """A report cannot be created, because a source that it depends on was not read."""

    exit_code = ExitCode.WARNING


class NotNow(Refused):
    """Refused for a transient reason: another change is in progress, or the cluster changed while this one started."""


class NodeUnfit(Refused):
    """Refused because of one node's state; nothing was changed. The command can proceed without that node."""

    def __init__(self, node: str, message: str, *, hint: Hint = ()) -> None:
        super().__init__(message, hint=hint)
        self.node = node


class Interrupted(PvefleetError):
    """The operator interrupted a change. The run journal records its progress."""

    exit_code = ExitCode.INTERRUPTED


class Superseded(PvefleetError):
    """Another process has taken over the run, so this process must not act any more."""

    exit_code = ExitCode.STOPPED_MIDWAY


class Undelivered(PvefleetError):
    """The result could not be written or displayed. The cluster is not affected.

    The exit code is that of ``cat`` and ``sort`` on a full disk, so that no caller treats the output as complete.
    """

    exit_code = ExitCode.BUG


class LocalFailure(PvefleetError):
    """pvefleet failed on its own host: a bug, a missing program, or a lack of file descriptors, memory or disk space.

    This says nothing about any node, so it is not a NodeError and never becomes a finding or evidence.
    """

    exit_code = ExitCode.BUG


class NotUnderstood(PvefleetError):
    """A native command printed output that its parser does not understand."""

    exit_code = ExitCode.NOT_UNDERSTOOD


class UnreachableReason(StrEnum):
    """The reason why a node is unreachable. In all of these cases, no command reached the node's shell."""

    NAME = "name"
    """The address does not resolve."""
    REFUSED = "refused"
    """The TCP connection was refused: the host is up, but no sshd is listening."""
    TIMEOUT = "timeout"
    """The TCP connection timed out: the host is down, isolated, or behind a packet filter."""
    NO_ROUTE = "no-route"
    """The network reports that there is no route to the host."""
    NO_BANNER = "no-banner"
    """TCP connects, but no SSH banner arrives: the host is frozen, overloaded, or down behind a port forwarder."""
    CLOSED = "closed"
    """The connection was closed before a login was possible."""
    HOST_KEY_UNKNOWN = "host-key-unknown"
    HOST_KEY_CHANGED = "host-key-changed"
    AUTH_REJECTED = "auth-rejected"
    """The node rejects the key. It does so while pmxcfs is stopped, because authorized_keys is in /etc/pve."""
    AUTH_TIMEOUT = "auth-timeout"
    """Authentication timed out, which is typical of a hung pmxcfs."""
    KEY_FILE = "key-file"
    """The local private key is missing, unreadable, invalid, or encrypted with no passphrase available."""
    GATEWAY = "gateway"
    """The gateway in front of the node failed."""
    NOT_ROOT = "not-root"
    """Logged in, but not as root, so almost nothing can be read or changed."""
    NO_SESSION = "no-session"
    """Logged in, but no command channel could be opened."""
    NOT_TRIED = "not-tried"
    """No login was attempted, because faster probes check whether the node is alive."""


class NodeError(PvefleetError):
    """Base class of errors in the communication with one node."""

    def __init__(self, node: str, message: str, *, hint: Hint = ()) -> None:
        super().__init__(message, hint=hint)
        self.node = node


class Unreachable(NodeError):
    """The node is unreachable; nothing was run on it. *tried* lists the addresses as ``host:port [via PEER]``."""

    exit_code = ExitCode.NO_NODE_READ

    def __init__(
        self, node: str, message: str, *, reason: UnreachableReason, tried: tuple[str, ...] = (), hint: Hint = ()
    ) -> None:
        super().__init__(node, message, hint=hint)
        self.reason = reason
        self.tried = tried


class ProcessingFailure(NodeError):
    """pvefleet failed while it processed the response of one node. This is a bug, not a fault of the node."""

    exit_code = ExitCode.BUG


class TimedOut(NodeError):
    """The command did not finish within *seconds* and was stopped on the node."""

    exit_code = ExitCode.OUTCOME_UNKNOWN

    def __init__(self, node: str, message: str, *, seconds: float, hint: Hint = ()) -> None:
        super().__init__(node, message, hint=hint)
        self.seconds = seconds


class OutcomeUnknown(NodeError):
    """The connection was lost after the command was sent, or the command was aborted.

    The command may or may not have taken effect. Read the facts again to find out.
    """

    exit_code = ExitCode.OUTCOME_UNKNOWN
