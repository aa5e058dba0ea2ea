"""The steps that add a link to a split cluster without quorum, whose /etc/pve is read-only.

Each node loads the new file from /etc/corosync. pmxcfs overwrites that file when it starts, when it synchronizes with
other nodes and when /etc/pve/corosync.conf is written, but never with a lower version. Once the link has restored
quorum, the same bytes are written to /etc/pve, which causes no further reload.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from parsers.corosync_conf import CorosyncConf, read, serialise
from pvefleet.core.advice import manual_step
from pvefleet.core.errors import Refused
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.steps import ActionStep, Revert, Step
from pvefleet.features.corosync import change_checks, reconnect_checks, rollback_timer
from pvefleet.features.corosync.link_edit import link_port
from pvefleet.features.corosync.reconnect_checks import local_files_match
from pvefleet.features.corosync.sources.fallback import UNIT
from pvefleet.features.corosync.write_conf import ConfChangePremise, digest, edit_steps, write_command
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.model import cluster_health

_LOAD = shell_script(__package__, "load_conf.sh", UNIT=UNIT)
_LOAD_TIMEOUT = 30.0
_REARM_SECONDS = 10.0
_TIMER_MARGIN = 20.0
"""Seconds that the rollback timer allows for commands and polls, besides the time in which the nodes must reconnect."""


def reconnect_premise(premise: ConfChangePremise, current: CorosyncConf) -> ConfChangePremise:
    """Return *premise* for a cluster without quorum. The rollback file is the unchanged *current* configuration."""
    (edit,) = premise.edits
    if digest(text := serialise(current)) != premise.base:
        raise Refused("cannot prepare the rollback of corosync.conf: the file cannot be reproduced byte for byte")
    return replace(premise, edits=(replace(edit, revert=text),), disarms=False, without_quorum=True)


def reconnect_steps(premise: ConfChangePremise, *, link: int, accepted: tuple[str, ...]) -> Iterator[Step]:
    """Yield the usual steps of an edit with gates that need no quorum, and load the local files before the write."""
    (edit,) = premise.edits
    (steps,) = edit_steps(premise, accepted=accepted, guarded=False)
    write = steps.write_step()
    cancel = steps.cancel_step(gate=(cluster_health.all_run_same_config, change_checks.no_rollback_running))
    timers, version, old, new = premise.timers, edit.version, premise.base, digest(edit.text)
    timeout = timers.reload + timers.link_return + timers.rejoin
    delay = math.ceil(timeout + timers.cut_shows + _TIMER_MARGIN)
    is_unpublished = partial(change_checks.conf_is_written, digests=(old,))
    is_loaded = partial(local_files_match, digests=(new,), loaded=True)
    port = link_port(read(edit.text), link)
    # A resumed run may find some or all nodes reconnected already.
    preconditions = (
        cluster_health.all_nodes_responded,
        change_checks.no_rollback_running,
        change_checks.disk_space_on_all,
        is_unpublished,
        partial(local_files_match, digests=(old, new)),
        reconnect_checks.quorum_is_not_forced,
        partial(reconnect_checks.risks_are_accepted, accepted=accepted),
        reconnect_checks.guests_run_on_their_owners,
    )
    yield steps.stage_step(cancel, gate=preconditions)
    yield steps.arm_step(cancel, gate=(change_checks.staged_conf_is_valid,))
    yield ActionStep(
        id=f"load/{version}",
        title=f"load corosync.conf version {version} from the local file on all nodes, and wait for quorum",
        gate=(*preconditions, partial(change_checks.rollback_is_armed, version=version, seconds=_REARM_SECONDS)),
        gate_timeout=timers.link_return,
        parallel=True,
        act=(
            *(rollback_timer.arm_command(name, delay) for name in premise.nodes),
            *_load_commands(premise, "apply", edit.text),
        ),
        gives_quorum=ReleasedStarts(premise.nodes),
        done=(is_loaded,),
        settled=(
            partial(change_checks.links_are_connected, links=(link,)),
            cluster_health.all_nodes_are_members,
            change_checks.pmxcfs_writable_on_all,
        ),
        steady=cluster_health.ring_ids,
        stable_for=timers.cut_shows,
        timeout=timeout,
        expects=expected_findings.CONF_CHANGE,
        repair=(manual_step(f"allow UDP port {port} between the nodes", condition=f"if link {link} is down"),),
        revert=Revert.on_undo(
            ActionStep(
                id=f"unload/{version}",
                title="restore the previous local corosync.conf on all nodes",
                gate=(reconnect_checks.no_node_is_quorate, is_unpublished, change_checks.no_rollback_running),
                parallel=True,
                act=_load_commands(premise, "revert", edit.revert),
                gives_quorum=ReleasedStarts(),
                done=(partial(local_files_match, digests=(old,), loaded=True),),
                timeout=write.timeout,
                expects=expected_findings.CONF_CHANGE,
            )
        ),
    )
    yield ActionStep(
        id=write.id,
        title=f"write corosync.conf version {version} to /etc/pve",
        gate=(cluster_health.all_nodes_are_members, change_checks.pmxcfs_writable_on_all, is_unpublished, is_loaded),
        gate_timeout=timers.rejoin,
        # The timer may fire meanwhile: it keeps the link of a quorate node.
        act=(write_command(premise.editor, edit.text, version, (old, new), 0),),
        gives_quorum=ReleasedStarts(premise.nodes),
        done=write.done,
        settled=(partial(change_checks.all_run_version, version=version),),
        timeout=write.timeout,
        expects=expected_findings.CONF_CHANGE,
    )
    yield cancel


def _load_commands(premise: ConfChangePremise, mode: str, text: str) -> tuple[Command, ...]:
    argv = ("/bin/sh", "-c", _LOAD, "pvefleet-load", mode, f"{premise.base} {digest(premise.edits[0].text)}")
    note = "replace /etc/corosync/corosync.conf; corosync-cfgtool -R"
    return tuple(Command(name, argv, _LOAD_TIMEOUT, text.encode(), note, public_stdin=True) for name in premise.nodes)
