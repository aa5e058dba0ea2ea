"""``/etc/pve/nodes/NODE/lrm_status``: the status of one node's LRM. Readable without quorum, but stale in that case.

The LRM writes the file in every round while it has quorum. A timestamp older than 30 s means that the LRM is stopped,
or that its node is down or has no quorum.

Schema::

    {"state": string, "mode": string, "timestamp": integer,
     "results": [{"uid": string, "sid": string, "state": string, "exit_code": integer}], "extra": [[string, string]]}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import JsonObject, read_object
from parsers._shape import Info, jc_parser

NAME = "lrm_status"
info = Info("`/etc/pve/nodes/NODE/lrm_status` file parser", ("file",), ("cat /etc/pve/nodes/pve01/lrm_status",))

_TOP = frozenset({"state", "mode", "timestamp", "results"})


@dataclass(frozen=True, slots=True)
class LrmResult:
    """The result of one CRM command.

    Attributes:
        uid: the command's ID, as in ``manager_status``.
        sid: the HA resource.
        state: the requested state.
        exit_code: 0 done, 1 failed, 2 to be retried, 3 wrong node, 4 to 7 wrong parameters, 8 ignored.
    """

    uid: str
    sid: str
    state: str
    exit_code: int


@dataclass(frozen=True, slots=True)
class LrmStatus:
    """The status of one node's LRM.

    Attributes:
        state: ``wait_for_agent_lock`` (no watchdog, so the node will not be fenced), ``active`` (it will),
            ``maintenance`` or ``lost_agent_lock``.
        mode: ``active``, ``restart``, ``shutdown``, ``maintenance``, ``disarm``.
        timestamp: the LRM's last round, in seconds since the epoch by its node's clock.
        results: the results of CRM commands, sorted by ID.
        extra: keys that this parser does not know.
    """

    state: str
    mode: str
    timestamp: int
    results: tuple[LrmResult, ...]
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> LrmStatus:
    """Read lrm_status.

    Raises:
        ParseError: not JSON, or a required key is missing.
    """
    return build(read_object(NAME, text, NAME))


def build(top: JsonObject) -> LrmStatus:
    """Return the record of *top*, which is the contents of an lrm_status.

    Raises:
        ParseError: a required key is missing or malformed.
    """
    results = top.mapping("results")
    return LrmStatus(
        state=top.text("state"),
        mode=top.text("mode"),
        timestamp=top.integer("timestamp"),
        results=tuple(_result(uid, results.mapping(uid, f"result {uid!r}")) for uid in sorted(results.values)),
        extra=top.extra(_TOP),
    )


def _result(uid: str, result: JsonObject) -> LrmResult:
    return LrmResult(uid, sid=result.text("sid"), state=result.text("state"), exit_code=result.integer("exit_code"))


parse = jc_parser(read)
