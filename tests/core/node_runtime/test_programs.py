"""Sending Python programs to a node, whose python3 has only the standard library."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from pvefleet.core.node_runtime import programs
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.features.agent import record_command
from pvefleet.features.cluster_power.emergency.bundle import bundle_for
from pvefleet.features.cluster_power.emergency.order import RECEIVE, Order
from pvefleet.features.recovery.guest_restore import trial_steps
from tests.support.waiting import HANG_TIMEOUT_SECONDS

PRODUCT = Path(programs.__file__).parents[2]
MAX_ARGUMENT_BYTES = 128 * 1024
MAIN_MODULES = (
    "features.agent.alerts.state_on_node",
    "features.agent.black_box_on_node",
    "features.recovery.backup.backup_on_node",
    "engine.hide_input_program",
    "engine.tasks_on_node",
    "features.diagnosis.sources.files_program",
    "features.diagnosis.sources.nics_program",
    "features.recovery.sources.database_check_program",
    "facts.guests.machine_states_program",
    "facts.guests.transfers_program",
    "features.guests.backup.hold_program",
    "features.guests.owed_program",
    "features.membership.pairs_program",
    "features.recovery.backup.plain_program",
    "features.recovery.database.swap_program",
    "features.recovery.node_restore.node_program",
)


def bare_python(*arguments: str | Path, stdin: str = "") -> str:
    argv = [sys.executable, "-ISB", *arguments]
    return subprocess.check_output(argv, input=stdin, text=True, timeout=HANG_TIMEOUT_SECONDS)


def test_bundling_a_module_without_pvefleet_imports_leaves_its_source_unchanged() -> None:
    source = (PRODUCT / "engine/tasks_on_node.py").read_text()

    assert python_program("pvefleet.engine.tasks_on_node", "main()") == f"{source}main()"


def test_bundling_a_nonexistent_module_as_a_node_program_raises_os_error() -> None:
    with pytest.raises(OSError, match="missing"):
        python_program("pvefleet.facts.missing")


def test_modules_bundled_from_a_zip_application_import_each_other_and_keep_their_module_names(tmp_path: Path) -> None:
    files = {
        "__init__.py": "",
        "programs.py": Path(programs.__file__).read_text(),
        "a/__init__.py": '"""A package."""',
        "a/main.py": "from pvefleet.a import (\n    first,  # a comment\n    second as other,\n)\nNAME = __name__\n",
        "a/first.py": "def name():\n    from pvefleet.b.third import NAME\n    return NAME\n",
        "a/second.py": "NAME = 'it\\'s {é}'\n",
        "b/__init__.py": "",
        "b/third.py": "'''Not an import:\nfrom pvefleet.missing import name\n'''\nNAME = __name__\n",
    }
    with zipfile.ZipFile(tmp_path / "pvefleet.pyz", "w") as archive:
        for name, text in files.items():
            archive.writestr(f"pvefleet/{name}", text)
        call = "print(NAME, first.name(), other.NAME)"
        build = f"from pvefleet.programs import python_program\nprint(python_program('pvefleet.a.main', {call!r}))"
        archive.writestr("__main__.py", build)

    program = bare_python(tmp_path / "pvefleet.pyz")

    assert bare_python("-", stdin=program) == "__main__ pvefleet.b.third it's {é}\n"


@pytest.mark.parametrize("module", MAIN_MODULES)
def test_each_bundled_node_program_loads_with_only_the_standard_library_and_fits_in_one_shell_argument(
    module: str,
) -> None:
    """The program is loaded under another name than ``__main__``, so it does nothing."""
    load = "import sys; probe = sys.modules['probe'] = type(sys)('probe'); exec(sys.stdin.read(), vars(probe))"
    program = python_program(f"pvefleet.{module}", "print('loaded')")

    assert bare_python("-c", load, stdin=program) == "loaded\n"
    assert len(shlex.quote(shlex.quote(program)).encode()) < MAX_ARGUMENT_BYTES


def test_bundled_black_box_program_reports_a_checksum_mismatch_for_corrupted_input(tmp_path: Path) -> None:
    program = python_program("pvefleet.features.agent.black_box_on_node", record_command._CALL)
    argv = [sys.executable, "-ISB", "-c", program, str(tmp_path)]

    result = subprocess.run(
        argv, input=b'{"sha256": ""}\n', capture_output=True, timeout=HANG_TIMEOUT_SECONDS, check=False
    )

    assert result.stderr == b"the data was corrupted in transfer (checksum mismatch)\n"


def test_bundled_emergency_shutdown_job_runs_on_bare_python_and_refuses_a_host_name_mismatch() -> None:
    """No host has this name, so the job is refused before it changes anything."""
    order = Order("run", {"pve01": "not a host name"}, {}, "", supports_disarm=True, mark=())

    response = bare_python(*RECEIVE[1:], stdin=bundle_for("pve01", order, 60).decode())

    assert list(json.loads(response)) == ["mismatch"]


def test_bundled_guest_restore_test_program_runs_as_a_script_although_its_file_name_ends_in_zip(tmp_path: Path) -> None:
    """The arguments of ``main`` are printed instead of being passed to it."""
    call = trial_steps._CALL.replace("sys.exit(main(", "print((main.__name__, ")
    (tmp_path / "program.zip").write_text(
        python_program("pvefleet.features.recovery.guest_restore.trial_program", call)
    )

    printed = bare_python(tmp_path / "program.zip", "cleanup")

    assert printed.startswith("('main', Host(folder=PosixPath('/var/lib/pvefleet/restore-test')")
    assert printed.endswith("'cleanup')\n")
