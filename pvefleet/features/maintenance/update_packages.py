"""Upgrade a node's packages, with or without a reboot: the checks on what apt would do, and the steps.

``apt-get update`` runs twice: on all nodes before the first drain, which decides whether any node may be upgraded, and
again on each node immediately before its own upgrade.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial

from parsers.apt_get_s import PackageChange
from pvefleet.core.advice import Fix, NextStep, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.reboots import (
    PACKAGES_PARTLY_INSTALLED,
    UPGRADE_IS_MAJOR,
    UPGRADE_NOT_SIMULATED,
    UPGRADE_REMOVES_PACKAGES,
    UPGRADE_REMOVES_PROXMOX,
)
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.core.versions import version_numbers
from pvefleet.engine import detached, expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.steps import ActionStep, Diagnosis
from pvefleet.engine.transfer_watch import migrations_from
from pvefleet.facts.runs.detached import FOLDER
from pvefleet.features.maintenance.sources.packages import (
    BEFORE_UPGRADE,
    LIST_VERSIONS,
    LISTS_READ,
    PACKAGES,
    UPGRADED,
    PackageState,
)
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.runs import detached_tasks
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, unmet

LISTS, UPGRADE = "package-lists", "upgrade"
"""The names of the tasks."""
_LISTS_SECONDS = 600.0
_UPGRADE_SECONDS = 5400.0
"""A slow disk takes half an hour to install a kernel, its modules and the boot files."""
_REPAIR_COMMAND = "dpkg --configure -a"
_ESSENTIAL = "proxmox-ve"
_MAX_NAMED = 5

_COMMON = """\
log=$1 number=$2 file=$3
export LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive APT_LISTCHANGES_FRONTEND=none NEEDRESTART_MODE=l
export UCF_FORCE_CONFFOLD=1
failed() {
  # The operator sees the last line, so print the first error of the last attempt, not a follow-up error.
  awk '/^retrying/ {error = ""}
    error == "" && /^dpkg: error processing|^E: |^W: Failed to fetch/ {error = $0}
    END {print error}' "$log"
  exit 1
}
over() { echo "$number" >"$file.new" && sync "$file.new" && mv -T "$file.new" "$file" && sync "$file"; }
"""
# DPkg::Lock::Timeout does not cover the lock of the package lists, which the daily update holds while it downloads.
# Wait up to five minutes for that lock. Retry any other failure once, because a mirror may be briefly unavailable.
_READ_LISTS = f"""{_COMMON}\
waits=20 retries=1
until apt-get -q update --error-on=any; do
  if tail -n 1 "$log" | grep -q '^E: Unable to lock directory'; then
    [ $((waits -= 1)) -ge 0 ] || failed
    echo "waiting for another apt process to release the package lists"
  else
    [ $((retries -= 1)) -ge 0 ] || failed
  fi
  sleep 15
  echo "retrying"
done
over
"""
# A second attempt keeps the versions that the first one has recorded, so that the report covers both.
_UPGRADE = f"""{_COMMON}{LIST_VERSIONS}\
if [ "$(head -n 1 "$4" 2>/dev/null)" != "$number" ]; then
  {{ echo "$number" && versions; }} >"$4.new" && mv -T "$4.new" "$4"
fi
apt-get -q -y -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=600 \\
  -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold dist-upgrade || failed
apt-get -s dist-upgrade | grep -q '^0 upgraded, 0 newly installed, 0 to remove ' || {{
  echo "apt-get dist-upgrade finished, but package changes are still pending"
  exit 1
}}
over
"""


def apt_update_count(cluster: Cluster, node: str) -> int | None:
    """Return how many times pvefleet has run ``apt-get update`` on *node*, or None if that was not read."""
    state = cluster.node(node)[PACKAGES].or_none
    return state.lists_read if state else None


def findings(cluster: Cluster, nodes: tuple[str, ...]) -> Iterator[Finding]:
    """Yield what blocks the upgrades according to the current package lists, and the packages that would be removed."""
    for node in (member for member in cluster.responding_nodes if member.name in nodes):
        state = node[PACKAGES].or_none
        if state and state.half_done:
            yield PACKAGES_PARTLY_INSTALLED.finding(node.name, _partial_install_message(node.name, state))
        elif blocker := _simulation_blocker(node):
            yield blocker
        elif names := [package.name for package in node.pending_upgrade.value.removals]:
            message = f"an upgrade of {node.name} would remove {listed(names, _MAX_NAMED)}"
            yield UPGRADE_REMOVES_PACKAGES.finding(node.name, message)


def _simulation_blocker(node: ClusterNode) -> Finding | None:
    """Return a finding unless the simulated upgrade keeps Proxmox VE installed in its major release."""
    name, seen = node.name, node.pending_upgrade
    if not seen.is_read:
        cause = seen.problem.message if seen.problem and seen.was_polled else "apt was not run"
        return UPGRADE_NOT_SIMULATED.finding(name, f"could not simulate the upgrade of {name}: {cause}")
    if any(package.name == _ESSENTIAL for package in seen.value.removals):
        return UPGRADE_REMOVES_PROXMOX.finding(name, f"an upgrade of {name} would remove {_ESSENTIAL}")
    if major := next(filter(_changes_major_release, seen.value.installs), None):
        message = f"an upgrade of {name} would change the major release: {major.name} {major.old} to {major.new}"
        return UPGRADE_IS_MAJOR.finding(name, message)
    return None


def upgrade_is_allowed(cluster: Cluster, *, node: str) -> Verdict:
    """Check that no package is partially installed, and that Proxmox VE stays installed in its major release."""
    state = cluster.node(node)[PACKAGES].or_none
    if state is None:
        return unmet(f"the package status of {node} could not be read")
    if state.half_done:
        return failed_permanently(_repair_message(node, state))
    blocker = _simulation_blocker(cluster.node(node))
    return Verdict(False, blocker.message, final=blocker.code != UPGRADE_NOT_SIMULATED) if blocker else MET


def _allowed_by_new_lists(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the new package lists allow an upgrade. The simulation is unreliable while they are downloading."""
    progress = _progress(cluster, node, LISTS)
    return unmet(progress) if progress else upgrade_is_allowed(cluster, node=node)


def _lists_are_new(cluster: Cluster, *, node: str, number: int) -> Verdict:
    """Check that update *number* of the package lists has finished. An unreachable node is updated in its own turn."""
    if not cluster.node(node).responded:
        return MET
    found = apt_update_count(cluster, node)
    if found is not None and found >= number:
        return MET
    return unmet(_progress(cluster, node, LISTS) or f"apt-get update has not finished on {node}")


def is_upgraded(cluster: Cluster, *, node: str, number: int) -> Verdict:
    """Check that all packages were upgraded from the lists of update *number*, and none is partially installed."""
    state = cluster.node(node)[PACKAGES].value
    if state.upgraded >= number and not state.half_done:
        return MET
    # Partially installed packages are normal while apt is running.
    problem = _partial_install_message(node, state) if state.half_done else ""
    return unmet(_progress(cluster, node, UPGRADE) or problem or f"the package upgrade has not finished on {node}")


def _progress(cluster: Cluster, node: str, name: str) -> str:
    """Return the last line that the task *name* has printed, or an empty string if the task is not running."""
    task = detached_tasks.task_on(cluster, node=node, task=name)
    return f"{node}: {task.last_line or 'apt is running'}" if task and task.running else ""


def _apt_succeeded(cluster: Cluster, *, node: str, task: str, done: Check) -> Verdict:
    """Check that apt has succeeded. If a power loss destroyed the exit status, the script's marker file proves it."""
    ended = detached_tasks.not_failed(cluster, node=node, task=task)
    return MET if ended.final and done(cluster).met else ended


def _upgrade_succeeded(cluster: Cluster, *, node: str, number: int) -> Verdict:
    """Check that the upgrade has succeeded. If it left packages partially installed, also report the fix."""
    ended = _apt_succeeded(cluster, node=node, task=UPGRADE, done=partial(is_upgraded, node=node, number=number))
    state = cluster.node(node)[PACKAGES].or_none
    return (
        failed_permanently(f"{ended.why}; {_repair_message(node, state)}")
        if ended.final and state and state.half_done
        else ended
    )


def kept_files(cluster: Cluster, nodes: tuple[str, ...]) -> Iterator[str]:
    """Yield a line for each node on which locally modified configuration files were kept."""
    for node in nodes:
        state = cluster.node(node)[PACKAGES].or_none
        if state is None:
            yield f"could not check which modified configuration files were kept on {node}; look for *.dpkg-dist files"
        elif state.kept:
            yield (
                f"{node} kept its modified {', '.join(state.kept)}; the package's version was saved with the suffix "
                ".dpkg-dist"
            )


def apt_log_hint(verb: str, nodes: tuple[str, ...]) -> Iterator[NextStep]:
    """Yield the command that shows the apt log of a step whose id starts with *verb*; nothing for other steps."""
    if task := {"lists": LISTS, "upgrade": UPGRADE}.get(verb):
        yield pvefleet_step(
            "show the full apt log", TaskCall("-H", ",".join(nodes), "cluster.exec", "--", "cat", _log(task))
        )


def apt_update_step(since: Mapping[str, int]) -> ActionStep:
    """Return the step that runs ``apt-get update`` on all nodes and checks that all of them may be upgraded."""
    title = f"run apt-get update on {', '.join(since)} and simulate the upgrade"
    allowed = [partial(_allowed_by_new_lists, node=node) for node in since]
    return _lists_step("lists", title, {node: number + 1 for node, number in since.items()}, allowed)


def upgrade_number(since: int) -> int:
    """Return the value of the ``apt-get update`` counter at the upgrade, if it was *since* before the run."""
    return since + 2


def lists_step(node: str, since: int) -> ActionStep:
    """Return the step that updates a node's package lists once more, just before its upgrade."""
    return _lists_step(f"lists/{node}", f"run apt-get update on {node}", {node: upgrade_number(since)})


def _lists_step(id: str, title: str, numbers: Mapping[str, int], allowed: Sequence[Check] = ()) -> ActionStep:
    """Return a step that runs ``apt-get update``. *numbers* has the value of each node's counter afterwards.

    Only the first step of a run, which is for all nodes at once, checks that the upgrades are *allowed*.
    """
    done = {node: partial(_lists_are_new, node=node, number=number) for node, number in numbers.items()}
    return ActionStep(
        id=id,
        title=title,
        gate=tuple(partial(detached_tasks.is_not_running, node=node, task=LISTS) for node in numbers),
        act=tuple(_read_lists(node, number) for node, number in numbers.items()),
        done=tuple(done.values()),
        settled=(*(partial(_apt_succeeded, node=node, task=LISTS, done=done[node]) for node in numbers), *allowed),
        parallel=bool(allowed),
        atomic=bool(allowed),
        watch=tuple(detached.watch_task(node, LISTS) for node in numbers),
        timeout=_LISTS_SECONDS,
    )


def upgrade_step(
    node: str, since: int, settled: Sequence[Check] = (), *, stable_for: float = 0.0, expects: tuple[Expected, ...] = ()
) -> ActionStep:
    """Return the step that upgrades a node's packages. The caller adds the gate that the node is ready.

    Without a reboot to follow, the cluster must then also pass the *settled* checks, with the same membership.
    """
    number = upgrade_number(since)
    return ActionStep(
        id=f"upgrade/{node}",
        title=f"upgrade the packages on {node}",
        gate=(partial(detached_tasks.is_not_running, node=node, task=UPGRADE), partial(upgrade_is_allowed, node=node)),
        gate_transfers=migrations_from(node),
        act=(
            detached.start(
                node,
                UPGRADE,
                ("/bin/sh", "-c", _UPGRADE, "pvefleet-upgrade", _log(UPGRADE), str(number), UPGRADED, BEFORE_UPGRADE),
                seconds=_UPGRADE_SECONDS,
                note="apt-get dist-upgrade (non-interactive; keeps modified configuration files)",
            ),
        ),
        done=(partial(is_upgraded, node=node, number=number),),
        settled=(
            partial(_upgrade_succeeded, node=node, number=number),
            cluster_health.is_complete_or_standalone,
            partial(cluster_health.is_pmxcfs_writable, node=node),
            *settled,
        ),
        steady=cluster_health.ring_ids if settled else None,
        stable_for=stable_for,
        watch=(detached.watch_task(node, UPGRADE),),
        timeout=_UPGRADE_SECONDS,
        expects=expects or expected_findings.upgrade(node),
        diagnosis=Diagnosis(partial(_partial_install_fix, node=node)),
    )


def _partial_install_fix(cluster: Cluster, *, node: str) -> Fix:
    """Return the repair of an interrupted dpkg. Partially installed packages are normal while apt is running."""
    state = cluster.node(node)[PACKAGES].or_none
    if state is None or not state.half_done or not detached_tasks.is_not_running(cluster, node=node, task=UPGRADE).met:
        return ()
    return (native_step(f"Complete the installation on {node}", _REPAIR_COMMAND, node=node),)


def _read_lists(node: str, number: int) -> Command:
    argv = ("/bin/sh", "-c", _READ_LISTS, "pvefleet-lists", _log(LISTS), str(number), LISTS_READ)
    return detached.start(node, LISTS, argv, seconds=_LISTS_SECONDS, note="apt-get update --error-on=any")


def _log(task: str) -> str:
    return f"{FOLDER}/{task}/log"


def _changes_major_release(package: PackageChange) -> bool:
    """Return whether the package would change to another major release of Proxmox VE or Ceph."""
    is_relevant = package.name in (_ESSENTIAL, "pve-manager") or package.name.startswith("ceph")
    return bool(is_relevant and package.old and package.new and _release(package.old) != _release(package.new))


def _release(version: str) -> tuple[int, ...]:
    """Return the major release of a version, which may begin with an epoch."""
    return version_numbers(version.rpartition(":")[2])[:1]


def _partial_install_message(node: str, state: PackageState) -> str:
    return f"packages are only partially installed on {node}: {listed(state.half_done, _MAX_NAMED)}"


def _repair_message(node: str, state: PackageState) -> str:
    return f"{_partial_install_message(node, state)}; complete the installation on {node}: {_REPAIR_COMMAND}"
