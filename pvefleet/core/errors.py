"""The errors of pvefleet, each with its exit code. The command line layer alone turns one into an exit."""

from __future__ import annotations

from enum import IntEnum, StrEnum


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
    """Return the code that stands for all *codes*: 1, 22, 21, 20, 13, 11, 5, 4 in this order, else the first or 0."""
    for code in _PRECEDENCE:
        if code in codes:
            return code
    return codes[0] if codes else ExitCode.OK


class PvefleetError(Exception):
    """Root of all expected errors: one sentence on what is wrong, and a hint what to do next, or none."""

    exit_code: ExitCode = ExitCode.BUG

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint


class UsageError(PvefleetError):
    """The command line asks for what cannot be: an unknown name, targets of two clusters, a missing option."""

    exit_code = ExitCode.USAGE


class InventoryError(PvefleetError):
    """hosts.toml is missing, is not TOML, or holds a key or value that is not allowed."""

    exit_code = ExitCode.USAGE


class Refused(PvefleetError):
    """The command was refused or declined; nothing was changed."""

    exit_code = ExitCode.REFUSED


class SourceUnread(Refused):
    """A report cannot be made, because a source that it depends on was not read."""

    exit_code = ExitCode.WARNING


class NotNow(Refused):
    """Refused for a reason that passes: another change is under way, or the cluster changed while this one began."""


class NodeUnfit(Refused):
    """Refused for what one node is or lacks; nothing was changed. Without that node the others can do their part."""

    def __init__(self, node: str, message: str, *, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.node = node


class Interrupted(PvefleetError):
    """The operator interrupted a change; the journal says how far it came."""

    exit_code = ExitCode.INTERRUPTED


class Superseded(PvefleetError):
    """Another process has taken the run over: this one may do nothing any more."""

    exit_code = ExitCode.STOPPED_MIDWAY


class Undelivered(PvefleetError):
    """The result could not be written, or not be shown; what it is about is as it was.

    With the exit code of ``cat`` and ``sort`` on a full disk: whoever reads the result must not take it for whole.
    """

    exit_code = ExitCode.BUG


class NotUnderstood(PvefleetError):
    """A native command printed something that its parser does not understand."""

    exit_code = ExitCode.NOT_UNDERSTOOD


class UnreachableReason(StrEnum):
    """Why a node could not be asked. Nothing reached the node's shell in any of these cases."""

    NAME = "name"
    """The address does not resolve."""
    REFUSED = "refused"
    """The TCP connection was refused: the machine lives, no sshd listens."""
    TIMEOUT = "timeout"
    """No answer to TCP: dead, cut off, or a packet filter."""
    NO_ROUTE = "no-route"
    """The network says the machine cannot be reached."""
    NO_BANNER = "no-banner"
    """TCP connects, but no SSH greeting arrives: frozen, dead behind a forwarder, or overloaded."""
    CLOSED = "closed"
    """The connection was closed before a login was possible."""
    HOST_KEY_UNKNOWN = "host-key-unknown"
    HOST_KEY_CHANGED = "host-key-changed"
    AUTH_REJECTED = "auth-rejected"
    """The node does not accept the key (with pmxcfs stopped, it cannot: authorized_keys lives in /etc/pve)."""
    AUTH_TIMEOUT = "auth-timeout"
    """The node took too long to judge the key: typical of a hung pmxcfs."""
    KEY_FILE = "key-file"
    """The private key on this side is missing, unreadable, not a key, or encrypted without a passphrase."""
    GATEWAY = "gateway"
    """The gateway in front of the node failed."""
    NOT_ROOT = "not-root"
    """Logged in, but not as root: hardly anything that is asked for can be read or done."""
    NO_SESSION = "no-session"
    """Logged in, but no command channel could be opened."""
    NOT_TRIED = "not-tried"
    """No login was tried: whether the node lives is looked for in quicker ways."""


class NodeError(PvefleetError):
    """Something went wrong between us and one node."""

    def __init__(self, node: str, message: str, *, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.node = node


class Unreachable(NodeError):
    """The node could not be asked; nothing was run on it. *tried* are addresses: ``host:port [via PEER]``."""

    exit_code = ExitCode.NO_NODE_READ

    def __init__(
        self, node: str, message: str, *, reason: UnreachableReason, tried: tuple[str, ...] = (), hint: str = ""
    ) -> None:
        super().__init__(node, message, hint=hint)
        self.reason = reason
        self.tried = tried


class TimedOut(NodeError):
    """The command did not end within so many seconds and was stopped on the node."""

    exit_code = ExitCode.OUTCOME_UNKNOWN

    def __init__(self, node: str, message: str, *, seconds: float, hint: str = "") -> None:
        super().__init__(node, message, hint=hint)
        self.seconds = seconds


class OutcomeUnknown(NodeError):
    """The connection was lost after the command had been handed over, or the command was broken off: it may or may not
    have done its work. Observe again."""

    exit_code = ExitCode.OUTCOME_UNKNOWN
