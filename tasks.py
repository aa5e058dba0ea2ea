"""Invoke tasks of a checkout: the lab, developer tasks, and the operator's tasks for the local node only."""

import sys
from pathlib import Path

from invoke import Collection, task
from invoke.exceptions import Exit

from pvefleet.cli.process import running_program, set_up_process

if running_program("invoke.main"):
    set_up_process()

import fabfile
from lab.cli import demo_task
from lab.cli import ns as lab
from pvefleet.cli.parser_hooks import hook_stock_program

_TREE = Path(__file__).resolve().parent
demo = demo_task([str(Path(sys.executable).with_name("fab"))], lambda: _TREE / ".lab")


@task(auto_shortflags=False)
def docs(_):
    """Regenerate the reference pages and schemas."""
    from docs.generate import write

    for path in write():
        print(path)


@task(
    auto_shortflags=False,
    help={
        "only": "Run only this benchmark; benchmarks/results.md lists them.",
        "quick": "Use fewer repetitions and skip the large lab.",
    },
)
def bench(_, only="", quick=False):
    """Run the benchmarks.

    A full run takes hours and is saved in benchmarks/results.md.
    """
    from benchmarks.commands import BenchError
    from benchmarks.run import main

    try:
        main(only, brief=quick)
    except BenchError as error:
        raise Exit(f"bench: {error}", code=3) from error


ns = Collection(*fabfile.ns.collections.values(), *fabfile.ns.tasks.values(), bench, demo, docs, lab=lab)
ns.configure({"pvefleet_local": True})
hook_stock_program("invoke.main", ns)
