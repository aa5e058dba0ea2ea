"""Changes of corosync.conf as whole new texts: versions, reverts, differences, and what no change may touch.

A changed configuration keeps everything else of the file, comments included, byte for byte.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Iterator
from dataclasses import replace

from parsers.corosync_conf import CorosyncConf, Section, Setting, objections, read, serialise
from pvefleet.cluster.timers import interface_number
from pvefleet.cluster.totem import ConfEdit
from pvefleet.core.finding import Finding
from pvefleet.findings.totem import (
    ADDRESS_WOULD_CHANGE_IN_PLACE,
    CONF_NOT_READ_AS_MEANT,
    EDIT_TOUCHES_MORE,
    LINKS_WOULD_DIFFER,
    VERSION_WOULD_NOT_GROW,
)


def settled(conf: CorosyncConf) -> CorosyncConf:
    """Return *conf* as its own text reads, with line numbers; ParseError where that would not be understood."""
    return read(serialise(conf))


def with_version(conf: CorosyncConf, version: int) -> CorosyncConf:
    """Return *conf* with another config_version, and nothing else changed."""
    return conf.with_section(conf.section("totem").with_setting("config_version", str(version)))


def next_version(seen: Iterable[int]) -> int:
    """Return the version a new configuration takes: one above all that were *seen*, in files and running.

    pmxcfs refuses a lower one than a node has, and writes an equal one without noticing that it is another.
    """
    return max(seen) + 1


def revert_of(old: CorosyncConf, new: CorosyncConf) -> str:
    """Return the text that undoes a change: the old content with a new version, as pmxcfs takes no lower one."""
    return serialise(with_version(old, new.config_version + 1))


def edit(what: str, old: CorosyncConf, new: CorosyncConf) -> ConfEdit:
    """Return the edit that takes the cluster from *old* to *new*; ValueError where the version does not grow."""
    if new.config_version <= old.config_version:
        raise ValueError(f"config_version {new.config_version} is not higher than {old.config_version}")
    text = serialise(new)
    diff = tuple(difflib.unified_diff(serialise(old).splitlines(), text.splitlines(), lineterm=""))
    return ConfEdit(what, new.config_version, text, revert_of(old, new), diff[2:])


def edits(old: CorosyncConf, steps: Iterable[tuple[str, CorosyncConf]]) -> tuple[ConfEdit, ...]:
    """Return a series of edits, each from the configuration before it; *steps* are what each does, and its result.

    Two versions lie between an edit and the next: the revert of the first takes the one between them. So no version
    ever stands for two contents, also where a revert has fired.
    """
    made: list[ConfEdit] = []
    version = old.config_version + 1
    for what, conf in steps:
        new = settled(with_version(conf, version))
        made.append(edit(what, old, new))
        old, version = new, version + 2
    return tuple(made)


def exchanged(section: Section, old: Section, new: Section) -> Section:
    """Return *section* with *new* in the place of its item *old*."""
    return replace(section, items=tuple(new if item is old else item for item in section.items))


def without_setting(section: Section, key: str) -> Section:
    """Return *section* without a setting, however often it is written."""
    return replace(
        section, items=tuple(item for item in section.items if not (isinstance(item, Setting) and item.key == key))
    )


def interface_of(totem: Section, link: int) -> Section:
    """Return the ``interface`` section of a link; a new one where ``totem`` has none."""
    new = Section("interface", ()).with_setting("linknumber", str(link))
    return next((one for one in totem.sections("interface") if interface_number(one) == link), new)


def with_interface(conf: CorosyncConf, interface: Section) -> CorosyncConf:
    """Return *conf* with this ``interface`` section in the place of its link's own, or behind the others."""
    totem = conf.section("totem")
    sections = totem.sections("interface")
    known = interface_of(totem, interface_number(interface))
    if known in sections:
        return conf.with_section(exchanged(totem, known, interface))
    last = max((at for at, item in enumerate(totem.items) if item in sections), default=len(totem.items) - 1)
    items = (*totem.items[: last + 1], interface, *totem.items[last + 1 :])
    return conf.with_section(replace(totem, items=items))


def edit_findings(old: CorosyncConf, new: CorosyncConf, subject: str) -> Iterator[Finding]:
    """Yield what makes *new* a change that must not be written, whatever it was meant to be.

    Nodes, ids and votes stay, ``quorum`` stays, an address never changes in place, all nodes have the same links, and
    both parsers read the text as it is meant.
    """
    if new.config_version <= old.config_version:
        message = f"the new config_version {new.config_version} is not higher than the current {old.config_version}"
        yield VERSION_WOULD_NOT_GROW.finding(subject, message)
    before = {node.nodeid: node for node in old.nodes}
    after = {node.nodeid: node for node in new.nodes}
    names = {nodeid: (node.name, node.votes) for nodeid, node in before.items()}
    if names != {nodeid: (node.name, node.votes) for nodeid, node in after.items()}:
        message = "the edit would change the nodes, node IDs, names or votes in corosync.conf"
        yield EDIT_TOUCHES_MORE.finding(subject, message)
    if _quorum(old) != _quorum(new):
        yield EDIT_TOUCHES_MORE.finding(subject, "the edit would change the quorum section of corosync.conf")
    moved = [
        (node.name or str(nodeid), number, address, dict(before[nodeid].addresses)[number])
        for nodeid, node in after.items()
        if nodeid in before
        for number, address in node.addresses
        if dict(before[nodeid].addresses).get(number, address) != address
    ]
    if moved:
        evidence = [f"{name}: link {number}, {address} instead of {was}" for name, number, address, was in moved]
        name, number, address, _ = moved[0]
        message = "the edit would change the address of an active corosync link"
        yield ADDRESS_WOULD_CHANGE_IN_PLACE.finding(subject, message, evidence, node=name, link=number, address=address)
    links = {node.nodeid: frozenset(number for number, _ in node.addresses) for node in new.nodes}
    if len(set(links.values())) > 1:
        evidence = [f"{after[one].name or one}: link {sorted(has)}" for one, has in links.items()]
        yield LINKS_WOULD_DIFFER.finding(subject, "not all nodes would have the same corosync links", evidence)
    yield from unreadable(new, subject)


def _quorum(conf: CorosyncConf) -> str:
    section = conf.find("quorum")
    return serialise(CorosyncConf((section,))) if section else ""


def unreadable(conf: CorosyncConf, subject: str) -> Iterator[Finding]:
    """Yield one finding where corosync or Proxmox VE would not read the text as it is meant."""
    found = [f"line {line}: {why}" if line else why for line, why in objections(conf)]
    if found:
        yield CONF_NOT_READ_AS_MEANT.finding(
            subject, "corosync and Proxmox VE would parse corosync.conf differently", found
        )
