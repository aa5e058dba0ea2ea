"""The restore test on its node: restore, isolate, start, record and remove.

The whole test runs here, so it completes without the workstation, and its times include no polling. It holds
:data:`LOCK` while it runs. The cleanup timer runs the same program every minute, and acts only if that lock is free.

This module runs on the node; use only the standard library.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress

from pvefleet.features.recovery.guest_restore.archive_check import DAMAGED, check_command
from pvefleet.features.recovery.guest_restore.trial_config import (
    CREATE_LOCK,
    has_guest_agent,
    has_marker,
    is_placeholder,
    isolated_config,
    option,
)
from pvefleet.features.recovery.guest_restore.trial_host_program import Host, StepFailed, TrialState
from pvefleet.features.recovery.guest_restore.volume_listing import LIST_VOLUMES

LOCK = "run/pvefleet-restore-test.lock"
_STALL_SECONDS = 3600.0
"""Longer than for other restores, because a stalled test is terminated and counts as failed."""
COMMAND_SECONDS = 600.0
_ARMED_SECONDS = 300.0
"""How long the timer waits for an armed test to be started."""
_PLACEHOLDER_SECONDS = 120.0
"""How long after this program's last heartbeat a native command that is being terminated may still write."""
_STABLE_SECONDS = 3.0
"""How long a test guest without a guest agent must keep running."""
_FORMAT = 1
_MAX_EARLIER_TESTS = 20
"""Limits the record of a VMID that is reused again and again."""
_GIB = 2**30


class _Aborted(Exception):
    """The test cannot continue, for a reason that has nothing to do with the backup."""


def main(host: Host, action: str, token: str = "") -> int:
    """Run ``test`` for the run *token*, the timer's ``cleanup``, or ``remove``, which does not wait for a start."""
    with host.lock(LOCK, 0.0 if action == "cleanup" else 60.0) as locked:
        if not locked:
            return int(action != "cleanup")
        state = host.load()
        if state is None:
            host.disarm()
            return int(action == "test")
        if action == "test":
            if state.plan.token != token or state.started:
                return 1
            _run_test(host, state)
        elif action == "cleanup" and _is_about_to_start(host, state):
            return 0
        _finish(host, state)
    return 0


def _is_about_to_start(host: Host, state: TrialState) -> bool:
    return not state.started and abs(host.now() - host.state_file.stat().st_mtime) < _ARMED_SECONDS


def _run_test(host: Host, state: TrialState) -> None:
    state.started = True
    try:
        _restore_and_start(host, state)
        state.outcome = "passed"
    except StepFailed as error:
        state.outcome, state.reason = "failed", str(error)
    except (_Aborted, OSError, ValueError) as error:
        state.outcome, state.reason = "aborted", str(error)


def _restore_and_start(host: Host, state: TrialState) -> None:
    plan, test_id = state.plan, str(state.plan.test_id)
    # The measured time includes the verification, as a real restore does.
    began = host.monotonic()
    if plan.verify:
        _verify_archive(host, state)
    _require_unused_id(host, state)
    state.restore_started, state.alive_at, state.progress = True, host.now(), f"restoring {plan.archive}"
    host.save(state)
    host.run(plan.restore_argv, _STALL_SECONDS, state, follow=True)
    config = _isolate(host, state)
    if missing := [disk for disk in plan.disks if not option(config, disk)]:
        raise StepFailed(f"the restore has created no volume for {', '.join(missing)}")
    # The restore may have taken hours since the plan checked this.
    if (free := host.free_memory()) < plan.memory:
        needed = f"{plan.memory / _GIB:.1f} GiB of free memory, including the node's reserve"
        raise _Aborted(f"the test guest needs {needed}, but {plan.node} has {free / _GIB:.1f} GiB")
    state.progress = f"starting test guest {test_id}"
    host.run((plan.program, "start", test_id), COMMAND_SECONDS, state)
    started = host.monotonic()
    state.seconds = max(1, round(started - began))
    if plan.type == "qemu":
        _prefer_for_oom_kill(host, test_id)
    if plan.type == "qemu" and has_guest_agent(config):
        _wait_for_agent(host, state)
        state.agent_seconds = round(host.monotonic() - started)
    else:
        host.pause(_STABLE_SECONDS)
        _require_running(host, state)


def _verify_archive(host: Host, state: TrialState) -> None:
    archive = state.plan.archive
    state.progress = f"verifying {archive}"
    try:
        path = host.run(("pvesm", "path", archive), COMMAND_SECONDS, state).rpartition("\n")[2]
    except StepFailed as error:
        raise _Aborted(str(error)) from error
    try:
        host.run((*check_command(archive), path), _STALL_SECONDS, state, follow=True, name="the check")
    except StepFailed as error:
        raise StepFailed(f"{DAMAGED}: {error}") from error


def _require_unused_id(host: Host, state: TrialState) -> None:
    """Prove that everything with the spare VMID on the target storage will have been created by this test."""
    plan = state.plan
    if owner := host.owner(plan.test_id):
        raise _Aborted(f"the spare VMID {plan.test_id} is now in use on {owner}")
    try:
        leftovers = _volumes(host, state)
    except StepFailed as error:
        raise _Aborted(str(error)) from error
    firewall = host.root / f"etc/pve/firewall/{plan.test_id}.fw"
    if leftovers := leftovers + ([str(firewall)] if firewall.exists() else []):
        raise _Aborted(f"the spare VMID {plan.test_id} is not unused: {leftovers[0]} exists")


def _volumes(host: Host, state: TrialState) -> list[str]:
    """Return the disk volumes of the test guest on the target storage."""
    plan = state.plan
    listing = host.run((*LIST_VOLUMES, plan.storage, str(plan.test_id)), COMMAND_SECONDS, name="listing the volumes")
    return [line for line in listing.splitlines() if line.startswith(f"{plan.storage}:")]


def _isolate(host: Host, state: TrialState) -> str:
    """Strip and unlock the restored configuration in one write, and return the result."""
    plan, volumes = state.plan, _volumes(host, state)
    with host.config_lock(plan):
        restored = host.config_file(plan).read_text()
        if not has_marker(restored, plan.marker):
            raise StepFailed(f"guest {plan.test_id} does not carry the marker of this test")
        config = isolated_config(restored, plan, volumes)
        host.replace_cluster_file(host.config_file(plan), config)
    return config


def _prefer_for_oom_kill(host: Host, test_id: str) -> None:
    """If production needs the memory after all, have the kernel kill the test VM first."""
    with suppress(OSError, ValueError):
        pid = int((host.root / f"run/qemu-server/{test_id}.pid").read_text())
        (host.root / f"proc/{pid}/oom_score_adj").write_text("1000")


def _status(host: Host, state: TrialState) -> str:
    output = host.run((state.plan.program, "status", str(state.plan.test_id)), COMMAND_SECONDS, state)
    return next((line.removeprefix("status: ") for line in output.splitlines() if line.startswith("status: ")), "")


def _require_running(host: Host, state: TrialState) -> None:
    if (status := _status(host, state)) != "running":
        raise StepFailed(f"the test guest did not keep running; its status is {status or 'unknown'}")


def _wait_for_agent(host: Host, state: TrialState) -> None:
    plan = state.plan
    end = host.monotonic() + plan.agent_timeout
    state.progress = f"waiting up to {plan.agent_timeout} s for the guest agent of test guest {plan.test_id}"
    while True:
        with suppress(StepFailed):
            host.run(("qm", "guest", "cmd", str(plan.test_id), "ping"), 60, state)
            return
        _require_running(host, state)
        if host.monotonic() >= end:
            raise StepFailed(f"the test guest started, but its guest agent did not answer in {plan.agent_timeout} s")
        host.pause(1.0)


def _finish(host: Host, state: TrialState) -> None:
    """Remove the test guest, record the result and disarm the timer. After a failure, the timer tries again."""
    if state.started and not state.outcome:
        state.outcome, state.reason = "aborted", f"the test was interrupted on {state.plan.node}"
    state.ended, state.progress = state.ended or int(host.now()), f"removing test guest {state.plan.test_id}"
    host.try_to_save(state)
    problems = []
    for action, needed in ((_remove_guest, state.restore_started), (_record, state.started)):
        try:
            if needed:
                action(host, state)
        except (StepFailed, OSError, ValueError) as error:
            problems.append(str(error))
    if problems:
        if state.problem != problems[0]:
            host.log(f"cannot clean up test guest {state.plan.test_id} yet: {problems[0]}")
        state.problem = problems[0]
        host.try_to_save(state)
        return
    details = "".join(f"; {text}" for text in (state.reason, state.leftover) if text)
    host.log(f"{state.plan.label}: {state.outcome or 'not started'}{details}")
    host.disarm()


def _remove_guest(host: Host, state: TrialState) -> None:
    plan, test_id = state.plan, str(state.plan.test_id)
    path = host.config_file(plan)
    # This fails unless pmxcfs is mounted, so an empty /etc/pve is not mistaken for a removed guest.
    if owner := host.owner(plan.test_id):
        if not path.exists():
            state.leftover = f"guest {test_id} on {owner} was not removed, because it is not where the test put it"
            return
        if has_marker(path.read_text(), plan.marker):
            _stop_and_unlock(host, state)
        elif not _free_half_restored_guest(host, state):
            state.leftover = f"guest {test_id} was not removed, because it does not carry the marker of this test"
            return
        # Without --purge and --destroy-unreferenced-disks, this frees only the listed volumes that the VMID owns.
        host.run((plan.program, "destroy", test_id), COMMAND_SECONDS, state)
    if volumes := _volumes(host, state):
        state.leftover = f"these volumes were not freed: {', '.join(volumes)}"


def _stop_and_unlock(host: Host, state: TrialState) -> None:
    plan = state.plan
    lock = option(host.config_file(plan).read_text(), "lock")
    if lock == CREATE_LOCK:
        _isolate(host, state)
    elif lock:
        raise StepFailed(f"test guest {plan.test_id} is locked ({lock})")
    if _status(host, state) != "stopped":
        host.run((plan.program, "stop", str(plan.test_id)), COMMAND_SECONDS, state)


def _free_half_restored_guest(host: Host, state: TrialState) -> bool:
    """Free the volumes behind this test's placeholder, and unlock it. Return False for any other configuration.

    Proxmox VE writes the marker only at the end of a restore, and erases it before the end of a removal. The
    placeholder in between is this test's if it was written while this program was running its native command. It has
    reserved the VMID ever since, and the VMID had no volumes before, so the volumes are this test's too.
    """
    plan, path = state.plan, host.config_file(state.plan)
    with host.config_lock(plan):
        if not is_placeholder(path.read_text()) or path.stat().st_mtime > state.alive_at + _PLACEHOLDER_SECONDS:
            return False
        mount = host.root / f"var/lib/lxc/{plan.test_id}/rootfs"
        if os.path.ismount(mount):
            host.run(("umount", "-R", str(mount)), COMMAND_SECONDS)
        for volume in _volumes(host, state):
            host.run(("pvesm", "free", volume), COMMAND_SECONDS)
        state.alive_at = host.now()
        host.try_to_save(state)
        host.replace_cluster_file(path, "memory: 128\n")
    return True


def _record(host: Host, state: TrialState) -> None:
    """Add the result to the record of the VMID, which keeps each guest's newest test of each outcome.

    On a standby, its own guest and the guests of other clusters can have the same VMID.
    """
    plan = state.plan
    path, earlier = host.records / f"{plan.vmid}.json", []
    with suppress(FileNotFoundError, ValueError, LookupError, TypeError):
        record = json.loads(path.read_text())
        if record["format"] > _FORMAT:
            return
        earlier = [
            test
            for test in record["tests"]
            if test["outcome"] != state.outcome or set(test["identity"]).isdisjoint(plan.identity)
        ][-_MAX_EARLIER_TESTS:]
    test = {name: getattr(plan, name) for name in ("token", "identity", "archive", "node", "storage")}
    test |= {name: getattr(state, name) for name in ("outcome", "ended", "seconds", "agent_seconds", "reason")}
    record = {"format": _FORMAT, "vmid": plan.vmid, "tests": [*earlier, test | {"leftover": state.leftover}]}
    host.records.mkdir(exist_ok=True)
    host.replace_cluster_file(path, f"{json.dumps(record)}\n")
