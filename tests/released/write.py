"""Keeps what a release offers and what its users have stored, for the tests of all later versions.

``python -m tests.released.write NAME`` writes tests/fixtures/released/NAME with the code as it is: run it in a checkout
of the release itself. The files that operators write are not made: copy the ``.toml`` files of the release before into
the new folder first, and add what is new. What is kept of a release is never written again.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from lab.pve.pmxcfs.memdb import Change as Put
from lab.pve.pmxcfs.memdb import Memdb
from lab.pve.pmxcfs.store import Store
from pvefleet.diagnosis.logs import command as logs
from pvefleet.engine.backups import backup_program
from pvefleet.facts import recording
from pvefleet.facts.guests import GUESTS
from pvefleet.ha.suspended_rules import SuspendedRule
from pvefleet.runbooks import recovery_history_command
from pvefleet.runbooks.drill import PastRecovery
from tests.released import offered
from tests.released.changes import CHANGES
from tests.released.clusters import certificate
from tests.released.database_swap import write_swap
from tests.released.files import READERS, REHEARSED_CLUSTER, RELEASES, ROOT, meaning, state_in
from tests.released.journals import RUN, killed
from tests.support.scenarios import logs as journals_of_nodes

LOCAL = "cluster.restart-corosync"
"""The run whose copy on the machine that began it is kept as well."""


def write(folder: Path) -> None:
    """Write all that is kept of a release, beside the files that were written by hand."""
    for name, promises in offered.LINES.items():
        _write(folder / f"{name}.txt", "".join(f"{line}\n" for line in sorted(set(promises()))))
    for name, text in offered.schemas().items():
        _write(folder / f"schemas/{name}.json", text)
    _record(folder)
    recovery_history_command.record_rehearsal(
        state_in(folder), REHEARSED_CLUSTER, "lost-node", {105: PastRecovery("", 42)}
    )
    rules = (SuspendedRule("spread", "resource-affinity", "keep [these] apart"), SuspendedRule("web", "group"))
    _write(folder / "suspended-rules", "".join(f"{rule.marked_comment('pve02')}\n" for rule in rules))
    # The download is written on the lab.
    for name in READERS.keys() - {"downloads"}:
        _write(folder / f"{name}.json", json.dumps(meaning(folder / name), indent=1) + "\n")
    with tempfile.TemporaryDirectory() as place:
        _back_up(Path(place) / "node", folder / "backup")
        write_swap(folder, Path(place) / "swap")
        for name, change in CHANGES.items():
            stage = change.stage(Path(place) / name.replace(" ", ""))
            _write(folder / f"runs/{name}.json", killed(stage, change).text)
            if name == LOCAL:
                shutil.copytree(stage.root / "machine-one", folder / "machine")


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)


def _record(folder: Path) -> None:
    """Record a genuine look at a cluster, and journals of which one node gave none."""
    genuine = ROOT / "docs/recordings/pve02-dead"
    recording.save(recording.load(genuine, frozenset({GUESTS})), folder / "recording")
    now = journals_of_nodes.NOW
    nodes = (
        journals_of_nodes.Journal("pve01", 0.0, [(now - 30, "first"), (now - 10, "third")]),
        journals_of_nodes.Journal("pve02", 300.0, [(now - 20, "second")]),
        journals_of_nodes.Journal("pve03", dead=True),
    )
    asked = logs.parse_query(unit="", since="1h", grep="", lines="500")
    logs.read_logs(replace(journals_of_nodes.fleet(*nodes), record=folder / "recorded-logs"), asked)


def _back_up(node: Path, made: Path) -> None:
    """Have pve02, which has a certificate of its own, keep a backup before it is removed."""
    files = {
        "storage.cfg": "dir: local\n",
        "nodes/pve02/pveproxy-ssl.pem": certificate()[0],
        "nodes/pve02/pveproxy-ssl.key": "its key\n",
    }
    tree = Memdb()
    for name in ("nodes", "nodes/pve02"):
        tree.mkdir(name, 1, 0)
    for name, text in files.items():
        tree.create(name, 1, 0)
        tree.write(name, 1, 0, text.encode(), 0, truncate=True)
    store = Store(node / "var/lib/pve-cluster/config.db")
    store.save(Put(put=tuple(tree.entries())))
    (node / "etc").mkdir()
    (node / "etc/hosts").write_text("127.0.0.1 localhost\n")
    # As on the node, whose name is in it.
    text = backup_program().replace('Path("/")', f'Path("{node}")')
    named = 'echo pve02 >/proc/sys/kernel/hostname && exec python3 -ISB - "$@"'
    argv = ["unshare", "--map-root-user", "--uts", "/bin/sh", "-c", named, "sh", RUN, "cluster.remove"]
    subprocess.run(argv, input=text, text=True, stdout=subprocess.DEVNULL, check=True)
    store.close()
    shutil.copytree(node / "var/lib/pvefleet/backups" / RUN, made)


if __name__ == "__main__":
    write(RELEASES / sys.argv[1])
