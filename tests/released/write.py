"""Write the fixtures of a release: its public interface and the files that its users store.

``python -m tests.released.write NAME`` writes tests/fixtures/released/NAME with the current code, so run it in a
checkout of the release itself. It does not generate the files that operators write by hand. First copy the ``.toml``
files of the previous release into the new directory, and add any new settings. Never regenerate existing fixtures.
docs/stored-formats.md has all steps.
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
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.replay import recording
from pvefleet.features.diagnosis.logs import command as logs
from pvefleet.features.drill.predict import PastRecovery
from pvefleet.features.ha.suspended_rules import SuspendedRule
from pvefleet.features.recovery.backup.before_change import backup_program
from pvefleet.features.runbooks import recovery_history_command
from tests.released import offered
from tests.released.changes import CHANGES
from tests.released.clusters import certificate
from tests.released.database_swap import write_swap
from tests.released.files import READERS, REHEARSED_CLUSTER, RELEASES, ROOT, WRITTEN_ON_LAB, parsed_content, state_in
from tests.released.journals import RUN, run_until_killed
from tests.support.scenarios import logs as journals_of_nodes

LOCAL = "cluster.restart-corosync"
"""The procedure for which the workstation's copy of the journal is stored too."""


def write(directory: Path) -> None:
    """Write the generated fixtures of a release into *directory*, next to the handwritten files."""
    for name, generate_lines in offered.LINES.items():
        _write(directory / f"{name}.txt", "".join(f"{line}\n" for line in sorted(set(generate_lines()))))
    for name, text in offered.schemas().items():
        _write(directory / f"schemas/{name}.json", text)
    _record(directory)
    recovery_history_command.record_rehearsal(
        state_in(directory), REHEARSED_CLUSTER, "lost-node", {105: PastRecovery("", 42)}
    )
    rules = (SuspendedRule("spread", "resource-affinity", "keep [these] apart"), SuspendedRule("web", "group"))
    _write(directory / "suspended-rules", "".join(f"{rule.marked_comment('pve02')}\n" for rule in rules))
    for name in READERS.keys() - WRITTEN_ON_LAB:
        _write(directory / f"{name}.json", json.dumps(parsed_content(directory / name), indent=1) + "\n")
    with tempfile.TemporaryDirectory() as scratch:
        _back_up(Path(scratch) / "node", directory / "backup")
        write_swap(directory, Path(scratch) / "swap")
        for name, change in CHANGES.items():
            stage = change.stage(Path(scratch) / name.replace(" ", ""))
            _write(directory / f"runs/{name}.json", run_until_killed(stage, change).text)
            if name == LOCAL:
                shutil.copytree(stage.root / "machine-one", directory / "machine")


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)


def _record(directory: Path) -> None:
    """Store the recording that the manual uses, and a recording of cluster.logs in which one node is down."""
    source = ROOT / "docs/recordings/pve02-dead"
    recording.save(recording.load(source, frozenset({GUESTS})), directory / "recording")
    now = journals_of_nodes.NOW
    nodes = (
        journals_of_nodes.JournalNode("pve01", 0.0, [(now - 30, "first"), (now - 10, "third")]),
        journals_of_nodes.JournalNode("pve02", 300.0, [(now - 20, "second")]),
        journals_of_nodes.JournalNode("pve03", dead=True),
    )
    query = logs.parse_query(unit="", since="1h", grep="", lines="500")
    logs.read_logs(replace(journals_of_nodes.make_log_fleet(*nodes), record=directory / "recorded-logs"), query)


def _back_up(node: Path, destination: Path) -> None:
    """Run the backup that precedes a node removal on pve02, which has a custom certificate, and copy the result."""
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
    # Run the program with the hostname pve02, because the backup contains the node's name.
    text = backup_program().replace('Path("/")', f'Path("{node}")')
    with_hostname = 'echo pve02 >/proc/sys/kernel/hostname && exec python3 -ISB - "$@"'
    argv = ["unshare", "--map-root-user", "--uts", "/bin/sh", "-c", with_hostname, "sh", RUN, "cluster.remove"]
    subprocess.run(argv, input=text, text=True, stdout=subprocess.DEVNULL, check=True)
    store.close()
    shutil.copytree(node / "var/lib/pvefleet/backups" / RUN, destination)


if __name__ == "__main__":
    write(RELEASES / sys.argv[1])
