"""Where to find what has no command of its own. The main help lists the topics, and a guessed word leads to them."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Topic:
    """A subject, the command line that shows it, and the words that an operator may guess for it."""

    title: str
    command: str
    words: tuple[str, ...]


TOPICS = (
    Topic("guest configuration", "snapshot.config GUEST current", ()),
    Topic("storage usage", "status --wide", ("storage", "storages", "df", "usage", "top")),
    Topic("running tasks", "cluster.exec NODE -- pvenode task list --source active", ("task", "tasks", "ps")),
    Topic("Ceph and disk health", "cluster.check", ("ceph", "smart", "disk", "disks")),
    Topic("pending updates", "node.update NODE --plan", ("updates", "upgrades")),
    Topic("fencing state", "ha.status", ("fencing", "watchdog")),
    Topic(
        "a support bundle", "cluster.check --record DIRECTORY --anonymize", ("support", "support-bundle", "bugreport")
    ),
)
