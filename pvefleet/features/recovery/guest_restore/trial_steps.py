"""The steps of one restore test: arm the cleanup timer, then run the test program on the node."""

from __future__ import annotations

import shlex
from dataclasses import replace
from functools import partial

from pvefleet.core.copy_progress import describe_progress
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine import detached
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.steps import ActionStep, OnResume, Revert, Step
from pvefleet.facts.runs.detached import UNIT as TASK_UNIT
from pvefleet.features.guest_power.checks import can_start_guests
from pvefleet.features.guests.backup.restore_tests import active_test, tests_recorded_on
from pvefleet.features.guests.sources.trials import FOLDER, RECORDS, UNIT, ActiveTrial, TrialOutcome, TrialResult
from pvefleet.features.recovery.guest_restore import trial_program
from pvefleet.features.recovery.guest_restore.checks import is_online, is_owned_by
from pvefleet.features.recovery.guest_restore.trial_config import TrialPlan
from pvefleet.features.recovery.guest_restore.trial_host_program import TrialState
from pvefleet.features.recovery.guest_restore.trial_program import COMMAND_SECONDS, LOCK
from pvefleet.model.cluster import Cluster
from pvefleet.model.runs.detached_tasks import is_not_running, task_on
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet

TASK = "restore-test"
# The file is Python source. It keeps its name, because a test that release 0.3.0 has armed stores a zip file there.
_PROGRAM = ("/usr/bin/python3", "-ISB", f"{FOLDER}/program.zip")
_ARM_SECONDS = 90.0
_TEST_SECONDS = 30 * 86400.0
"""Only a last resort: the node itself ends a test that has stalled."""
_CALL = f"""\
import sys
from pathlib import Path
sys.exit(main(Host(Path({FOLDER!r}), Path({RECORDS!r}), {UNIT!r}), *sys.argv[1:]))
"""
_ARM = shell_script(
    __package__, "arm_trial.sh", FOLDER=FOLDER, LOCK=f"/{LOCK}", PROGRAM=" ".join(_PROGRAM), REFUSED=REFUSED, UNIT=UNIT
)
_REMOVE = f"systemctl stop {TASK_UNIT}{TASK} 2>/dev/null\nexec {' '.join(_PROGRAM)} remove\n"


def trial_steps(plan: TrialPlan) -> tuple[Step, ...]:
    """Return the steps of one test. They are atomic, because the node cleans up by itself after any failure."""
    node, seconds = plan.node, _TEST_SECONDS + plan.agent_timeout
    has_quorum = partial(can_start_guests, node=node)
    remove = ActionStep(
        id=f"remove/{plan.vmid}",
        title=f"stop the restore test of {plan.label} and remove test guest {plan.test_id}",
        gate=(has_quorum,),
        act=(Command(node, ("/bin/sh", "-c", _REMOVE), 3 * COMMAND_SECONDS, note=f"remove guest {plan.test_id}"),),
        done=(partial(is_cleaned_up, plan=plan),),
        timeout=30.0,
    )
    program = python_program(trial_program.__name__, _CALL).encode()
    arm_argv = ("/bin/sh", "-c", _ARM, "pvefleet-arm", TrialState(plan).line)
    arm_note = (
        f"{UNIT}.timer: if the test is interrupted, remove guest {plan.test_id} while it carries this run's marker"
    )
    arm = ActionStep(
        id=f"arm/{plan.vmid}",
        title=f"arm the cleanup timer for test guest {plan.test_id} on {node}",
        gate=(partial(node_is_idle, plan=plan), partial(_no_test_runs_elsewhere, plan=plan), has_quorum),
        gate_timeout=seconds,
        act=(Command(node, arm_argv, _ARM_SECONDS, program, arm_note, may_refuse=True, public_stdin=True),),
        done=(partial(is_armed, plan=plan),),
        timeout=15.0,
        on_resume=OnResume.REPEAT,
        atomic=True,
        revert=Revert.on_abort(remove),
    )
    restore = shlex.join(plan.restore_argv[:-2])
    verification = "verify the archive; " if plan.verify else ""
    note = f"{verification}{restore} --description MARKER; isolate, start, stop and destroy guest {plan.test_id}"
    test = ActionStep(
        id=f"test/{plan.vmid}",
        title=f"restore {plan.label} as test guest {plan.test_id}, start it without a network, and remove it",
        gate=(
            *(has_quorum, partial(_is_still_armed, plan=plan), partial(is_owned_by, vmid=plan.test_id, nodes=("",))),
            partial(is_not_running, node=node, task=TASK),
        ),
        act=(detached.start(node, TASK, (*_PROGRAM, "test", plan.token), seconds=seconds, note=note),),
        done=(partial(has_passed, plan=plan),),
        watch=(detached.watch_task(node, TASK),),
        timeout=seconds,
        atomic=True,
        revert=Revert.on_abort(remove),
    )
    return arm, test


def result_of(cluster: Cluster, plan: TrialPlan) -> TrialResult | None:
    """Return the newest result that this run has recorded for the guest, or None."""
    records = tests_recorded_on(cluster.node(plan.node)).or_none
    results = records.results.get(plan.vmid, ()) if records else ()
    return next((result for result in reversed(results) if result.token == plan.token), None)


def _was_read(cluster: Cluster, plan: TrialPlan) -> Verdict:
    if not (online := is_online(cluster, node=plan.node)).met:
        return replace(online, why=f"{online.why}; when it returns, its timer removes any test guest")
    if active_test(cluster.node(plan.node)).problem:
        return unmet(f"the state of the restore test on {plan.node} could not be read")
    return MET


def _own_test(cluster: Cluster, plan: TrialPlan) -> ActiveTrial | None:
    test = active_test(cluster.node(plan.node)).or_none
    return test if test and (test.token, test.vmid) == (plan.token, plan.vmid) else None


def _is_running(cluster: Cluster, node: str) -> bool:
    task = task_on(cluster, node=node, task=TASK)
    return task is not None and task.running


def _cleanup_failure(test: ActiveTrial, node: str) -> str:
    return f"test guest {test.test_id} on {node} has not been cleaned up: {test.problem}; its timer keeps trying"


def node_is_idle(cluster: Cluster, *, plan: TrialPlan) -> Verdict:
    """Check that the node has no other test, and no leftovers of an earlier attempt at this test."""
    if not (read := _was_read(cluster, plan)).met:
        return read
    test = active_test(cluster.node(plan.node)).or_none
    if test is None or (_own_test(cluster, plan) and not test.started):
        return MET
    if test.problem:
        return failed_permanently(_cleanup_failure(test, plan.node))
    if not test.timer_active:
        reason = f"the cleanup timer of test guest {test.test_id} is not running on {plan.node}"
        return replace(failed_permanently(reason), needs_second_poll=True)
    return unmet(f"waiting until test guest {test.test_id} is removed from {plan.node}")


def _no_test_runs_elsewhere(cluster: Cluster, *, plan: TrialPlan) -> Verdict:
    busy = [
        node.name for node in cluster.responding_nodes if node.name != plan.node and _is_running(cluster, node.name)
    ]
    return unmet(f"waiting for the restore test on {busy[0]}") if busy else MET


def is_armed(cluster: Cluster, *, plan: TrialPlan) -> Verdict:
    """Check that the timer guards a test that can start or is running, or that the test has passed."""
    result, test = result_of(cluster, plan), _own_test(cluster, plan)
    if result is not None and result.outcome is TrialOutcome.PASSED:
        return MET
    if test and test.timer_active and (not test.started or _is_running(cluster, plan.node)):
        return MET
    return unmet(f"the cleanup timer is not armed on {plan.node}")


def _is_still_armed(cluster: Cluster, *, plan: TrialPlan) -> Verdict:
    """Like :func:`is_armed`. If a resumed run has waited for a test that then failed, give the reason for that."""
    armed, result = is_armed(cluster, plan=plan), result_of(cluster, plan)
    return unmet(result.reason) if not armed.met and result and _own_test(cluster, plan) is None else armed


def is_cleaned_up(cluster: Cluster, *, plan: TrialPlan) -> Verdict:
    """Check that the node has finished with the test guest and has removed its timer."""
    if not (read := _was_read(cluster, plan)).met:
        return read
    if (test := _own_test(cluster, plan)) is None:
        return MET
    return failed_permanently(_cleanup_failure(test, plan.node)) if test.problem else unmet(test.progress or "starting")


def has_passed(cluster: Cluster, *, plan: TrialPlan) -> Verdict:
    """Check that the test has passed and has left nothing behind."""
    result, cleaned_up = result_of(cluster, plan), is_cleaned_up(cluster, plan=plan)
    if cleaned_up.met and result is not None and result.outcome is TrialOutcome.PASSED and not result.leftover:
        return MET
    if not (read := _was_read(cluster, plan)).met:
        return read
    if tests_recorded_on(cluster.node(plan.node)).or_none is None:
        return unmet(f"the results of restore tests could not be read on {plan.node}")
    test = _own_test(cluster, plan)
    if not is_not_running(cluster, node=plan.node, task=TASK).met:
        return unmet(describe_progress(test.progress if test else "") or f"the test is running on {plan.node}")
    if cleaned_up.final:
        reason = cleaned_up.why
    elif test is not None:
        reason = f"the test was interrupted on {plan.node}; its timer removes test guest {plan.test_id}"
    elif result is not None:
        reason = "; ".join(filter(None, (result.reason, result.leftover)))
    else:
        reason = f"the test has recorded no result on {plan.node}"
    return replace(failed_permanently(reason), needs_second_poll=True)
