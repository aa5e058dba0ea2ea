"""List, resume, undo and abort runs (recorded changes)."""

from pvefleet.cli.task import fleet

_YES = "Answer yes to a y/N question."
_PLAN = "Show the remaining steps and their impact, and exit: 0 if they can run, 3 if they are refused."
_CONFIRM = "The confirmation text that the plan asks for if data has changed since the run stopped."


@fleet(single_node=True, read_only=True, lists=True, name="list")
def list_(c):
    """List runs (recorded changes), newest first.

    Reads the run journals on the nodes and on this workstation, and counts the
    temporary settings that each run has not reverted yet.
    Exit codes: 0, or 11 if no node is reachable (local journals are still shown).

      pvefleet run.list --json
    """
    from pvefleet.cli.run_lookup import list_runs

    return list_runs(c.fleet)


@fleet(single_node=True, read_only=True, positional=("run",))
def show(c, run=""):
    """Show the steps of a run and what to do next.

    Includes accepted risks and temporary settings that are not reverted yet. The
    default is the newest run. A unique prefix of the run ID is sufficient.

      pvefleet run.show
      pvefleet run.show 20261125-0213
    """
    from pvefleet.cli.run_lookup import show_run

    return show_run(c.fleet, run)


@fleet(read_only=True, positional=("run",), pages=True)
def report(c, run=""):
    """Show a run's timeline and quorum state.

    Shows when each step ran its pre-checks, started and finished, and the quorum
    state that corosync logged meanwhile. The default is the newest run.

      pvefleet run.report 20261125-0213 --html > run.html
    """
    from pvefleet.cli.run_timeline import report_run

    return report_run(c.fleet, run)


@fleet(
    single_node=True,
    positional=("run",),
    follows=True,
    iterable=("accept",),
    help={
        "plan": _PLAN,
        "yes": _YES,
        "confirm": "The confirmation text that the run needs, such as 'pve02 is off' or '3 done'.",
        "accept": "Accept a risk of the new plan, or a boot failure in node.reboot: CODE[:SUBJECT]=REASON. Repeatable.",
    },
)
def resume(c, run="", yes=False, confirm="", accept=None, plan=False):
    """Resume an interrupted run.

    Works from any workstation. Without a run ID, the newest open run is offered.
    A step that was in progress is awaited first, a finished step is not repeated,
    and any earlier process of the run is locked out. You must confirm again if a
    step would discard data that has changed since, or if a node that you had
    stated to be powered off is still unreachable.
    With the ID of a run that closed itself after a failure, the change is planned
    again for the guests that were not finished.
    Exit codes: 0 done, 3 refused, 20 stopped again, 21 manual intervention
    required, 22 outcome unknown.

      pvefleet run.resume 20261125-021304-7f3a
    """
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.cli.runs import resume_run

    options = ChangeOptions(plan=plan, yes=yes, confirm=confirm, accept=tuple(accept or ()), as_json=c.as_json)
    return resume_run(c.fleet, run, options, c.commands)


@fleet(single_node=True, positional=("run",), follows=True, help={"plan": _PLAN, "yes": _YES, "confirm": _CONFIRM})
def undo(c, run="", yes=False, confirm="", plan=False):
    """Undo the changes of a run.

    Steps are undone in reverse order, each after its own pre-checks. Without a
    run ID, the newest open run is offered. A run that closed itself after a
    failure can be undone by its ID until another run changes the cluster.
    Exit codes: same as run.resume.

      pvefleet run.undo 20261125-021304-7f3a
    """
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.cli.runs import undo_run

    return undo_run(c.fleet, run, ChangeOptions(plan=plan, yes=yes, confirm=confirm, as_json=c.as_json))


@fleet(single_node=True, positional=("run",))
def pause(c, run):
    """Pause a run before its next step.

    Steps that are in progress are completed first.
    Exit codes: 0 requested, 11 no node reachable, 20 some nodes unreachable.

      pvefleet run.pause 20261125-021304-7f3a
    """
    from pvefleet.cli.runs import pause_run

    return pause_run(c.fleet, run)


@fleet(
    single_node=True,
    follows=True,
    iterable=("off",),
    help={
        "run": "ID of the run; required if several runs are open.",
        "plan": _PLAN,
        "yes": _YES,
        "off": "NODE=HOW: how you know that NODE is powered off. Repeatable; not needed if its BMC confirms it.",
    },
)
def clean(c, run="", yes=False, off=None, plan=False):
    """Abort a run and revert its temporary settings.

    Each setting is reverted after the usual pre-checks, and the run is closed. A
    setting whose revert would lose data stays in place and is reported.
    Permanent changes are kept. Also releases a stale lease, such as that of a
    process that was killed before its first step. If a node of the run is down,
    the lease is released first; repeat the command to revert the settings.
    Exit codes: same as run.resume.

      pvefleet run.clean
    """
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.cli.runs import clean_run

    return clean_run(c.fleet, run, ChangeOptions(plan=plan, yes=yes, as_json=c.as_json), off=off or ())
