"""The part of a plan or run report that describes package upgrades."""

from __future__ import annotations

from dataclasses import dataclass

from parsers.apt_get_s import PackageChange


@dataclass(frozen=True, slots=True)
class NodePackages:
    """The package changes on one node: pending in a plan, completed in the report of a run.

    Attributes:
        node: the node's name.
        changes: the packages that are upgraded, installed or removed; None if unknown.
        pending: the number of package changes that have not been made yet; None if unknown.
        held_back: the packages that apt does not upgrade although a newer version is available; None if unknown.
        needs_reboot: whether a reboot would change the kernel, after these changes; None if unknown.
        kernel: the kernel that the node would boot; empty if unknown.
        lists_age: seconds since apt last verified the oldest package list; None if unknown.
    """

    node: str
    changes: tuple[PackageChange, ...] | None
    pending: int | None
    held_back: tuple[str, ...] | None
    needs_reboot: bool | None
    kernel: str
    lists_age: int | None
