"""Runs of changes: look at them, go on, take back, put back what is left."""

from pvefleet.app.task import fleet


@fleet(lists=True, name="list")
def list_(c):
    """Show the runs that are known.

    To the nodes and this machine, newest first, and what they have left set.
    Exit codes: 0, 11 no node was read (this machine's own copies are shown).

      fab run.list --json
    """
    from pvefleet.app.runs import list_runs

    return list_runs(c.fleet)


@fleet(names=("run",))
def show(c, run=""):
    """Show one run, and what to do now.

    Every step, what was accepted, what is not put back yet. Without a name: the
    newest run. The beginning of a name is enough where no other run begins so.

      fab run.show
      fab run.show 20261125-0213
    """
    from pvefleet.app.runs import show_run

    return show_run(c.fleet, run)


@fleet(names=("run",), pages=True)
def report(c, run=""):
    """Show a run as a timeline, with quorum.

    When each step waited at its gate, acted and ended, and what the nodes'
    corosync said of quorum meanwhile. Without a name: the newest run.

      fab run.report 20261125-0213 --html > run.html
    """
    from pvefleet.app.timeline import report_run

    return report_run(c.fleet, run)


@fleet(
    names=("run",),
    follows=True,
    help={"yes": "Do not ask.", "confirm": "The text that the run waits for: 'pve02 is off', '3 done'."},
)
def resume(c, run="", yes=False, confirm=""):
    """Go on with a run, also from another machine.

    Without a name: the newest that is open; which one that is, you are asked.
    A step that was under way is waited for first. An older process of the run can
    do nothing from then on. Where the run rests on your word that a node is off,
    and the node is silent still, you have to give it again.
    With the ID of a run that closed itself after a failure, the same change is
    planned again and needs its confirmation again.
    Exit codes: 0 done, 3 refused, 20 stopped again, 21 needs hands, 22 unknown.

      fab run.resume 20261125-021304-7f3a
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.app.runs import resume_run

    return resume_run(c.fleet, run, ChangeOptions(yes=yes, confirm=confirm, as_json=c.as_json), c.commands)


@fleet(names=("run",), follows=True, help={"yes": "Do not ask."})
def undo(c, run="", yes=False):
    """Take back what a run has done.

    The last step first, each through its own gates. Without a name: the newest
    run that is open; which one that is, you are asked. A run that closed itself
    after a failure can be undone by its ID until another run changes the cluster.
    Exit codes: as run.resume.

      fab run.undo 20261125-021304-7f3a
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.app.runs import undo_run

    return undo_run(c.fleet, run, ChangeOptions(yes=yes, as_json=c.as_json))


@fleet(names=("run",))
def pause(c, run):
    """Ask a run to stop before its next step.

    What is under way is finished.
    Exit codes: 0, 11 no node was told, 20 some were not.

      fab run.pause 20261125-021304-7f3a
    """
    from pvefleet.app.runs import pause_run

    return pause_run(c.fleet, run)


@fleet(follows=True, help={"run": "Which one, where several are open.", "yes": "Do not ask."})
def clean(c, run="", yes=False):
    """Put back what an abandoned run has set.

    What it set for a time, through the same gates as setting it; then it is
    closed. What it did for good stays done. A lease whose owner died before its
    first step is given up.
    Exit codes: as run.resume.

      fab run.clean
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.app.runs import clean_run

    return clean_run(c.fleet, run, ChangeOptions(yes=yes, as_json=c.as_json))
