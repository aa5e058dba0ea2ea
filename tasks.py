"""``inv`` on a node: the same tasks with that node's own view. On a workstation: the lab and the developers' chores."""

import sys
from pathlib import Path

from invoke import Collection, task
from invoke.exceptions import Exit

import fabfile
from lab.cli import demo_task
from lab.cli import ns as lab
from pvefleet.app.command_line import prepare_stock

_TREE = Path(__file__).resolve().parent
demo = demo_task([str(Path(sys.executable).with_name("fab"))], lambda: _TREE / ".lab")


@task(auto_shortflags=False)
def docs(_):
    """Write the generated files under docs/: findings and schemas."""
    from docs.generate import write

    for path in write():
        print(path)


@task(
    auto_shortflags=False,
    help={
        "only": "One measure; docs/benchmarks.md lists them.",
        "quick": "Fewer runs, no large lab.",
    },
)
def bench(_, only="", quick=False):
    """Measure the tool against others; a whole run, less than an hour, is kept in benchmarks/results.md."""
    from benchmarks.commands import BenchError
    from benchmarks.run import main

    try:
        main(only, brief=quick)
    except BenchError as error:
        raise Exit(f"bench: {error}", code=3) from error


ns = Collection(*fabfile.ns.collections.values(), *fabfile.ns.tasks.values(), bench, demo, docs, lab=lab)
ns.configure({"pvefleet_local": True})
prepare_stock("invoke.main", ns)
