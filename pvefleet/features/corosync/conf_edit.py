"""Edits of corosync.conf as complete new files: versions, rollback files, diffs, and checks for forbidden changes.

An edit preserves the rest of the file byte for byte, including comments.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Iterator
from dataclasses import replace

from parsers.corosync_conf import CorosyncConf, Section, Setting, objections, read, serialise
from pvefleet.core.finding import Finding
from pvefleet.core.findings.totem import (
    ADDRESS_WOULD_CHANGE_IN_PLACE,
    CONF_WOULD_BE_MISPARSED,
    EDIT_CHANGES_UNRELATED_PARTS,
    LINKS_WOULD_DIFFER,
    VERSION_WOULD_NOT_INCREASE,
)
from pvefleet.core.node_runtime.allow_list.cluster_formats import COROSYNC
from pvefleet.core.node_runtime.allow_list.lines import allowed_text, without_digits
from pvefleet.model.quorum.timers import interface_number
from pvefleet.model.quorum.totem import ConfEdit


def reparse(conf: CorosyncConf) -> CorosyncConf:
    """Serialize and reparse *conf* to update its line numbers. Raise ParseError if the text cannot be parsed."""
    return read(serialise(conf))


def with_version(conf: CorosyncConf, version: int) -> CorosyncConf:
    """Return *conf* with config_version set to *version* and nothing else changed."""
    return conf.with_section(conf.section("totem").with_setting("config_version", str(version)))


def build_edit(description: str, old: CorosyncConf, new: CorosyncConf) -> ConfEdit:
    """Return the edit that changes *old* into *new*. Raise ValueError unless the version increases."""
    if new.config_version <= old.config_version:
        raise ValueError(f"config_version {new.config_version} is not higher than {old.config_version}")
    text = serialise(new)
    before, after = (allowed_text(COROSYNC, each.encode()).decode().splitlines() for each in (serialise(old), text))
    diff = tuple(map(without_digits, difflib.unified_diff(before, after, lineterm="")))
    # The rollback file has the old content with a higher version, because pmxcfs rejects a lower one.
    rollback = serialise(with_version(old, new.config_version + 1))
    return ConfEdit(description, new.config_version, text, rollback, diff[2:])


def build_edits(old: CorosyncConf, steps: Iterable[tuple[str, CorosyncConf]]) -> tuple[ConfEdit, ...]:
    """Return a series of edits, each based on the previous one. *steps* are pairs of a description and a result.

    Consecutive edits are two versions apart, and the rollback of the earlier edit uses the version in between. A
    version therefore never identifies two different contents, even after a rollback.
    """
    series: list[ConfEdit] = []
    version = old.config_version + 1
    for description, conf in steps:
        new = reparse(with_version(conf, version))
        series.append(build_edit(description, old, new))
        old, version = new, version + 2
    return tuple(series)


def replace_item(section: Section, old: Section, new: Section) -> Section:
    """Return *section* with its item *old* replaced by *new*."""
    return replace(section, items=tuple(new if item is old else item for item in section.items))


def without_setting(section: Section, key: str) -> Section:
    """Return *section* without any occurrence of the setting *key*."""
    return replace(
        section, items=tuple(item for item in section.items if not (isinstance(item, Setting) and item.key == key))
    )


def interface_of(totem: Section, link: int) -> Section:
    """Return the ``interface`` section of *link*, or a new section if ``totem`` has none for it."""
    new = Section("interface", ()).with_setting("linknumber", str(link))
    return next((interface for interface in totem.sections("interface") if interface_number(interface) == link), new)


def with_interface(conf: CorosyncConf, interface: Section) -> CorosyncConf:
    """Return *conf* with *interface* replacing the section of the same link, or else added after the other ones."""
    totem = conf.section("totem")
    sections = totem.sections("interface")
    known = interface_of(totem, interface_number(interface))
    if known in sections:
        return conf.with_section(replace_item(totem, known, interface))
    last = max((index for index, item in enumerate(totem.items) if item in sections), default=len(totem.items) - 1)
    items = (*totem.items[: last + 1], interface, *totem.items[last + 1 :])
    return conf.with_section(replace(totem, items=items))


def edit_findings(old: CorosyncConf, new: CorosyncConf, subject: str) -> Iterator[Finding]:
    """Yield the reasons why *new* must never be written, regardless of the purpose of the change.

    Nodes, node IDs, votes and the ``quorum`` section must not change, no address may change on an active link, all
    nodes must have the same links, and both corosync and Proxmox VE must parse the text as intended.
    """
    if new.config_version <= old.config_version:
        message = f"the new config_version {new.config_version} is not higher than the current {old.config_version}"
        yield VERSION_WOULD_NOT_INCREASE.finding(subject, message)
    before = {node.nodeid: node for node in old.nodes}
    after = {node.nodeid: node for node in new.nodes}
    names = {nodeid: (node.name, node.votes) for nodeid, node in before.items()}
    if names != {nodeid: (node.name, node.votes) for nodeid, node in after.items()}:
        message = "the edit would change the nodes, node IDs, names or votes in corosync.conf"
        yield EDIT_CHANGES_UNRELATED_PARTS.finding(subject, message)
    if _quorum(old) != _quorum(new):
        yield EDIT_CHANGES_UNRELATED_PARTS.finding(subject, "the edit would change the quorum section of corosync.conf")
    moved = [
        (node.name or str(nodeid), number, address, dict(before[nodeid].addresses)[number])
        for nodeid, node in after.items()
        if nodeid in before
        for number, address in node.addresses
        if dict(before[nodeid].addresses).get(number, address) != address
    ]
    if moved:
        evidence = [
            f"{name}: link {number}, {address} instead of {previous}" for name, number, address, previous in moved
        ]
        name, number, address, _ = moved[0]
        message = "the edit would change the address of an active corosync link"
        yield ADDRESS_WOULD_CHANGE_IN_PLACE.finding(subject, message, evidence, node=name, link=number, address=address)
    links = {node.nodeid: frozenset(number for number, _ in node.addresses) for node in new.nodes}
    if len(set(links.values())) > 1:
        evidence = [f"{after[nodeid].name or nodeid}: link {sorted(numbers)}" for nodeid, numbers in links.items()]
        yield LINKS_WOULD_DIFFER.finding(subject, "not all nodes would have the same corosync links", evidence)
    yield from syntax_findings(new, subject)


def _quorum(conf: CorosyncConf) -> str:
    section = conf.find("quorum")
    return serialise(CorosyncConf((section,))) if section else ""


def syntax_findings(conf: CorosyncConf, subject: str) -> Iterator[Finding]:
    """Yield a finding if corosync or Proxmox VE would not parse *conf* as intended."""
    problems = [f"line {line}: {reason}" if line else reason for line, reason in objections(conf)]
    if problems:
        yield CONF_WOULD_BE_MISPARSED.finding(
            subject, "corosync and Proxmox VE would parse corosync.conf differently", problems
        )
