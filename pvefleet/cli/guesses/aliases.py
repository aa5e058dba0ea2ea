"""Other names for commands, such as ``vm list``. Only ``vm`` and ``ct`` name changes, and the help lists no alias."""

from __future__ import annotations

from collections.abc import Sequence

from invoke import Collection

LOOKING_VERBS = ("list", "ls", "show", "status", "state", "get", "describe", "info", "view", "inspect")

_NOUNS = {
    "guest": "guests vm vms ct cts container containers lxc",
    "node": "nodes host hosts",
    "cluster": "clusters",
    "replication": "replications repl replica replicas",
    "snapshot": "snapshots snap",
    "runbook": "runbooks",
    "run": "runs",
    "backup": "backups",
    "cert": "certs certificate certificates",
    "link": "links",
    "log": "logs",
}
NOUNS = {word: noun for noun, synonyms in _NOUNS.items() for word in (noun, *synonyms.split())}
"""The noun that each word stands for."""

_GUEST_TYPES = ("vm", "ct")
_GROUP_CHARACTERS = frozenset("@*?")

REPORTS = {
    "guest": "guest.list",
    "node": "cluster.nodes",
    "cluster": "cluster.status",
    "quorum": "cluster.status",
    "corosync": "cluster.corosync",
    "qdevice": "cluster.qdevice-status",
    "ha": "ha.status",
    "replication": "replication.status",
    "snapshot": "snapshot.list",
    "runbook": "runbook.list",
    "run": "run.list",
    "backup": "guest.backups",
    "cert": "cluster.certs",
    "link": "cluster.links",
    "log": "cluster.logs",
}
"""The report that shows each noun."""

_ALIASES = {
    "check": "cluster.check",
    "doctor": "cluster.check",
    "health": "cluster.check",
    "logs": "cluster.logs",
    "cluster.health": "cluster.check",
    "cluster.quorum": "cluster.status",
    "cluster.totem": "cluster.corosync",
    "guest.config": "snapshot.config",
    "guest.snapshots": "snapshot.list",
    "node.logs": "cluster.logs",
    "replication.logs": "replication.log",
}


def is_report(name: str, tasks: Collection) -> bool:
    """Check that the task *name* exists and changes nothing."""
    return name in tasks.task_names and getattr(tasks[name], "read_only", False)


def report_for(noun: str, verb: str, tasks: Collection) -> str:
    """Return the report that a noun and a verb ask for, or an empty text."""
    noun = NOUNS.get(noun, noun)
    names = (f"{noun}.{verb}", _ALIASES.get(f"{noun}.{verb}"), REPORTS.get(noun) if verb in LOOKING_VERBS else None)
    return next((name for name in names if name and is_report(name, tasks)), "")


def resolve_alias(tokens: Sequence[str], tasks: Collection) -> tuple[str, Sequence[str]] | None:
    """Return the command whose alias *tokens* start with and the remaining tokens, or None."""
    if any(tokens[0] in other_names for other_names in tasks.task_names.values()):
        return None  # The operator's fabfile uses the word as an alias, or for the default task of a collection.
    first, dot, second = tokens[0].partition(".")
    if not dot:
        second = "".join(tokens[1:2])
    if name := report_for(first, second, tasks) or report_for(second, first, tasks):
        is_guest_config = name == "snapshot.config" and "guest" in map(NOUNS.get, (first, second))
        return name, [*(["--name=current"] if is_guest_config else []), *tokens[1 if dot else 2 :]]
    if first in _GUEST_TYPES and f"guest.{second}" in tasks.task_names:
        rest = tokens[1 if dot else 2 :]
        # `ct stop @all` would also stop the VMs.
        return None if any(set(token) & _GROUP_CHARACTERS for token in rest) else (f"guest.{second}", rest)
    # A plural lists its items, unless a verb follows: `snapshots delete` is not a report.
    is_listing = first.endswith("s") and not second[:1].isalpha()
    name = _ALIASES.get(tokens[0]) or (report_for(tokens[0], "list", tasks) if is_listing else "")
    return (name, tokens[1:]) if is_report(name, tasks) else None
