"""Writing corosync.conf safely: the steps that every change of it is made of.

A fallback stands on every node first. The edit itself holds Proxmox VE's own lock, starts from the content the plan
rests on, and is one rename inside /etc/pve. Quorum and the write bit stay green for seconds in a cluster that the edit
has cut: links come first, and all has to hold for longer than that, before the fallback is cancelled.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from parsers.corosync_conf import CorosyncConf, read, serialise
from pvefleet.cluster import cluster_health, votes
from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.timers import cluster_timers, configured, outlasting, timers
from pvefleet.cluster.totem import ConfEdit, Timers
from pvefleet.cluster.verdict import MET, Check, Verdict, unmet
from pvefleet.core.errors import Refused
from pvefleet.corosync import corosync_change, fallback
from pvefleet.corosync.corosync_edit import with_version
from pvefleet.corosync.link_edit import link_numbers
from pvefleet.engine.cfs_locks import COROSYNC_CONF
from pvefleet.engine.procedure import REFUSED, Command, Remedy, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.fallback import FOLDER, UNIT
from pvefleet.facts.section import Section
from pvefleet.findings.changes import LINK_CHANGE_UNDER_WATCHDOG
from pvefleet.ha import disarmed_ha

_ROOM = frozenset({Section.COROSYNC_START})
_STEP_READS = frozenset({Section.COROSYNC, Section.HA, Section.FALLBACK})
READS = _STEP_READS | _ROOM
"""What a plan of such steps looks at."""
_LOOK = 5.0
"""Seconds for looking and for cancelling, over a slow connection."""
_SEEN = 20.0
"""Seconds until every node has to say what was put there: one that is busy may not answer the first look in time."""
_NODE = 1.5
"""Seconds to arm, or to cancel on, one node over a slow connection."""
_SLACK = 12.0
_LOCK_TRIES = 15
_RELOAD_TIMEOUT = 20.0

_WRITE = f"""\
set -u
umask 077
record=/etc/pve/corosync.conf
refuse() {{ echo "$1"; exit {REFUSED}; }}
{fallback.LOCK}content=$(mktemp) || refuse "cannot create a temporary file; check the free disk space"
trap 'release; rm -f "$content"' EXIT
trap 'exit 1' HUP INT TERM
cat >"$content"
take() {{
  # By a process of its own, which lives on if this one is killed: a lock of ours that is not signed would keep us out.
  timeout 10 sh -c 'mkdir "$1" 2>/dev/null && stat -c %Y "$1" >"$2"' take "$lock" "$mine"
}}
tries={_LOCK_TRIES}
# An earlier attempt that was killed may have left it.
until release && take; do
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || refuse "corosync.conf is locked by another process"
  # Proxmox VE's own way to ask whether it is left over.
  timeout 5 touch -d @0 "$lock" 2>/dev/null
  sleep 1
done
case " $1 " in
*" $(timeout 5 sha256sum <"$record" | cut -d ' ' -f 1) "*) ;;
*) refuse "$record has changed since the plan was made" ;;
esac
if [ "$2" -gt 0 ]; then
  systemctl is-active --quiet {UNIT}.timer || refuse "the corosync.conf rollback timer is not armed"
  [ "$(($(cat {FOLDER}/deadline) - $(date +%s)))" -ge "$2" ] ||
    refuse "the rollback timer would fire before the corosync.conf change can be verified"
fi
timeout 5 cp "$content" "$record.new" && timeout 5 cmp -s "$content" "$record.new" || refuse "/etc/pve is not writable"
timeout 30 mv -T "$record.new" "$record"
"""


@dataclass(frozen=True, slots=True)
class Premise:
    """What a change of corosync.conf rests on.

    Attributes:
        ids: corosync's ids of all members.
        base: SHA-256 of the content that is in place.
        edits: in order, one reload each.
        timers: the longest of those before and after.
        disarms: is HA disarmed meanwhile?
    """

    editor: str
    nodes: tuple[str, ...]
    ids: tuple[int, ...]
    base: str
    edits: tuple[ConfEdit, ...]
    timers: Timers
    disarms: bool = False


def premise(facts: ClusterFacts, edits: Sequence[ConfEdit], *, disarms: bool = False) -> Premise:
    """Return what the plan rests on; *edits* are written in this order."""
    record, now = conf_of_record(facts), cluster_timers(facts)
    if record is None or now is None:
        raise Refused("corosync.conf or the running corosync timers could not be read from any node")
    if not edits:
        raise Refused("the request does not change corosync.conf")
    for edit in edits:
        now = outlasting(now, timers(configured(read(edit.text))))
    # The HA manager's node comes last in that order: it is disturbed least.
    editor = votes.least_risk_first(facts, ())[0]
    ids = tuple(peer.nodeid for peer in membership(facts).peers)
    names = tuple(node.name for node in facts.nodes)
    return Premise(editor, names, ids, record.digest, tuple(edits), now, disarms)


def versions_seen(facts: ClusterFacts) -> tuple[int, ...]:
    """Return every config_version that a node has in a file or runs."""
    found = []
    for node in facts.responding_nodes:
        for copy in (node.conf_running_file.value, node.conf_cluster_file.value):
            if copy is not None:
                found.append(copy.conf.config_version)
        running = node.cmap.value.int("totem.config_version") if node.cmap.value else None
        if running is not None:
            found.append(running)
    return tuple(found)


def digest(text: str) -> str:
    """Return the SHA-256 of a content, in hex."""
    return hashlib.sha256(text.encode()).hexdigest()


def steps(premise: Premise, *, accepted: tuple[str, ...], guarded: bool) -> Iterator[Step]:
    """Yield the steps of all edits: stage, arm, write, cancel, each.

    *guarded* are changes that could cost quorum: no watchdog may be armed then, unless that is *accepted*.
    """
    edits, base = premise.edits, premise.base
    # Taken back in turn, the last edit comes first: its old content has the next version.
    back = [with_version(read(one.revert), edits[-1].version + len(edits) - at) for at, one in enumerate(edits)]
    for at, edit in enumerate(edits):
        later = tuple(digest(one.text) for one in edits[at:])
        replaceable = [later[0]]
        if at + 1 < len(edits):
            replaceable += [digest(serialise(back[at + 1])), digest(edits[at + 1].revert)]
        yield from _Edit(premise, edit, base, later, back[at], tuple(replaceable), accepted, guarded).steps()
        base = later[0]


@dataclass(frozen=True, slots=True)
class _Edit:
    """One edit among others, with contents by their SHA-256.

    Attributes:
        base: what it replaces.
        later: what it writes, and what the edits after it write.
        back: the configuration that takes it back.
        replaceable: what that may replace: its own content, or what is there once the next edit was taken back.
    """

    premise: Premise
    edit: ConfEdit
    base: str
    later: tuple[str, ...]
    back: CorosyncConf
    replaceable: tuple[str, ...]
    accepted: tuple[str, ...]
    guarded: bool

    @property
    def proving(self) -> float:
        """Seconds from the rename until links, members and versions are well."""
        return self.premise.timers.reload + self.premise.timers.link_return + _LOOK

    def steps(self) -> Iterator[Step]:
        version, nodes, seconds = self.edit.version, self.premise.nodes, self.premise.timers
        # A link that is down for a moment, as on a busy node, is no reason to stop.
        patience = seconds.link_return
        # From before the rename until the fallback is cancelled everywhere.
        needed = math.ceil(self.proving + seconds.cut_shows + patience + _LOOK + _NODE * len(nodes))
        # For setting the fallback anew on every node, before the old time comes.
        again = _SLACK + _NODE * len(nodes)
        links = link_numbers(read(self.edit.text))
        connections = len(links) * (len(self.premise.ids) - 1)
        calm = self._calm(links)
        arm = tuple(fallback.arm(name, needed + math.ceil(again)) for name in nodes)
        # What was begun has to be waited for, and the fallback set anew after that.
        left = again + _LOOK + self.proving
        yield self._step(
            "stage",
            title=f"stage corosync.conf version {version} on all nodes: {self.edit.what}",
            # All that the edit will ask for: a cluster that is not well is refused before anything is put anywhere.
            gate_reads=_ROOM,
            gate=(cluster_health.everyone_read, corosync_change.idle, corosync_change.everyone_has_room, *calm),
            # Before the first edit nothing is lost by a refusal; between two the cluster is half-way.
            patience=0.0 if self.base == self.premise.base else patience,
            # A stale lock is waited for here, because the fallback would fire during a wait before the write.
            cfs_locks=(COROSYNC_CONF,),
            apart=True,
            act=tuple(fallback.stage(name, self.edit, self.premise.ids, connections) for name in nodes),
            done=(partial(corosync_change.staged_or_written, later=self.later),),
            within=_SEEN,
            until=f"cancel/{version}",
        )
        yield self._step(
            "arm",
            title=f"arm the rollback timer for corosync.conf version {version} on all nodes",
            gate=(corosync_change.accepted, *calm),
            patience=patience,
            apart=True,
            act=arm,
            done=(partial(corosync_change.armed_or_written, version=version, seconds=left, later=self.later),),
            within=_SEEN,
            until=f"cancel/{version}",
        )
        yield self._step(
            "write",
            title=f"write corosync.conf version {version}: {self.edit.what}",
            gate_reads=_ROOM,
            gate=(
                corosync_change.everyone_has_room,
                *calm,
                partial(corosync_change.armed, version=version, seconds=again),
            ),
            patience=patience,
            # Set anew right before: however long ago that was done, the edit has all of its time.
            act=(*arm, self._write(self.edit.text, version, (self.base,), needed)),
            done=(partial(corosync_change.written, digests=self.later),),
            # Links first: they show it before anything else where the change has cut somebody.
            settled=(
                partial(corosync_change.links_up, links=links),
                partial(corosync_change.runs_version, version=version),
                cluster_health.all_nodes_are_members,
                corosync_change.everyone_writes,
                cluster_health.ha_settled,
            ),
            steady=cluster_health.ring_ids,
            within=self.proving,
            hold=seconds.cut_shows,
            undo=self._unwrite(),
            # The fallback is postponed only while it is not due and the edit has cut no node off.
            remedy=self._reload_again(
                version, digest(self.edit.text), arm, partial(corosync_change.armed, version=version, seconds=again)
            ),
        )
        yield self._step(
            "cancel",
            title=f"cancel the rollback timer for corosync.conf version {version} on all nodes",
            gate=(
                cluster_health.all_nodes_are_members,
                cluster_health.one_config,
                corosync_change.everyone_writes,
                _links_of_record,
                corosync_change.idle,
            ),
            patience=patience,
            apart=True,
            act=tuple(fallback.cancel(name) for name in nodes),
            done=(corosync_change.gone,),
            within=_SEEN,
        )

    def _unwrite(self) -> Step:
        text, version = serialise(self.back), self.back.config_version
        # What was there before, or what the fallback has put back, is as good.
        same = (self.base, digest(self.edit.revert), digest(text))
        return self._step(
            "unwrite",
            title=f"restore the previous corosync.conf as version {version}",
            gate=(cluster_health.everyone_read, corosync_change.everyone_writes, corosync_change.idle),
            act=(self._write(text, version, self.replaceable, 0),),
            done=(partial(corosync_change.written, digests=same),),
            settled=(
                partial(corosync_change.links_up, links=link_numbers(self.back)),
                cluster_health.all_nodes_are_members,
                cluster_health.one_config,
            ),
            steady=cluster_health.ring_ids,
            within=self.proving,
            hold=self.premise.timers.cut_shows,
            remedy=self._reload_again(version, digest(text), ()),
        )

    def _reload_again(self, version: int, content: str, first: tuple[Command, ...], *gate: Check) -> Remedy:
        """Return the remedy for a node that has missed the reload of *version*, whose SHA-256 is *content*."""
        return Remedy(
            f"reload corosync again, because a node is not running config version {version}",
            gate=(
                partial(corosync_change.written, digests=(content,)),
                partial(_reload_was_missed, version=version),
                cluster_health.all_nodes_are_members,
                corosync_change.everyone_writes,
                *gate,
            ),
            act=(*first, reload_command(self.premise.editor)),
        )

    def _step(self, kind: str, **fields: object) -> Step:
        return Step(id=f"{kind}/{self.edit.version}", reads=_STEP_READS, **fields)  # type: ignore[arg-type]

    def _write(self, text: str, version: int, replaceable: tuple[str, ...], needed: int) -> Command:
        """Return the command that writes; the fallback must leave so many seconds, 0 where none is set."""
        argv = ("/bin/sh", "-c", _WRITE, "pvefleet-write", " ".join(replaceable), str(needed))
        note = f"lock corosync.conf; write /etc/pve/corosync.conf.new (version {version}); mv it to corosync.conf"
        return Command(self.premise.editor, argv, 60.0, text.encode(), note, may_refuse=True)

    def _calm(self, links: tuple[int, ...]) -> tuple[Check, ...]:
        """Return what must hold right before anything changes; *links* are those that there will be."""
        staying = tuple(one for one in link_numbers(self.back) if one in links)
        checks: tuple[Check, ...] = (
            cluster_health.all_nodes_are_members,
            cluster_health.one_config,
            partial(corosync_change.written, digests=(self.base,), put_back=digest(self.edit.revert)),
            partial(corosync_change.links_up, links=staying),
            corosync_change.everyone_writes,
            cluster_health.ha_settled,
            disarmed_ha.quiet,
        )
        if not self.guarded:
            return checks
        code = LINK_CHANGE_UNDER_WATCHDOG
        return (*checks, partial(corosync_change.watchdogs_let, code=code, accepted=self.accepted))


def reload_command(node: str) -> Command:
    """Return the command that makes every member reload its corosync.conf."""
    return Command(node, ("corosync-cfgtool", "-R"), _RELOAD_TIMEOUT)


def _reload_was_missed(facts: ClusterFacts, *, version: int) -> Verdict:
    """Check that a node is seen to run a configuration older than *version*."""
    running = (node.cmap.value.int("totem.config_version") for node in facts.responding_nodes if node.cmap.value)
    missed = any(found is not None and found < version for found in running)
    return MET if missed else unmet(f"no node reports a corosync config version older than {version}")


def _links_of_record(facts: ClusterFacts) -> Verdict:
    """Are all the links connected of the configuration that is in place, whichever of the two that is?"""
    record = conf_of_record(facts)
    return corosync_change.links_up(facts, links=link_numbers(record.conf) if record else ())
