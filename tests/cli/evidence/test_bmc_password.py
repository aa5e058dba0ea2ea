"""Tests the sources of a BMC password, and that error messages never contain the password."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cli.evidence.bmc import fetch_password
from pvefleet.core.errors import InventoryError, PvefleetError, UsageError
from pvefleet.core.inventory import PasswordSource
from pvefleet.transport.environment import Environment

ENVIRONMENT = Environment({"BMC_PASSWORD": "hunter2", "EMPTY": "", "PATH": "/usr/bin:/bin"}, interactive=False)


def password_from(source: PasswordSource) -> str:
    return fetch_password("pve02", source, ENVIRONMENT)


def test_bmc_password_is_read_from_an_environment_variable() -> None:
    assert password_from(PasswordSource("env", ("BMC_PASSWORD",))) == "hunter2"


def test_bmc_password_is_read_from_the_first_line_of_a_file(tmp_path: Path) -> None:
    path = tmp_path / "password"
    path.write_text("hunter2\nand a remark\n")
    path.chmod(0o600)
    assert password_from(PasswordSource("file", (str(path),))) == "hunter2"


def test_bmc_password_is_read_from_the_first_output_line_of_a_command() -> None:
    assert password_from(PasswordSource("command", ("printf", "hunter2\nlogin: fleet\n"))) == "hunter2"


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (PasswordSource("env", ("EMPTY",)), "environment variable EMPTY is not set"),
        (PasswordSource("file", ("/nonexistent/password",)), "No such file"),
        (
            PasswordSource("command", ("sh", "-c", "echo hunter2; echo locked >&2; exit 3")),
            "sh exited with code 3: locked",
        ),
        (PasswordSource("command", ("true",)), "true printed no password"),
        (PasswordSource("command", ("no-such-program",)), "no-such-program exited with code 127"),
        (PasswordSource("prompt"), "cannot prompt for the BMC password of pve02: there is no terminal"),
    ],
)
def test_an_unusable_bmc_password_source_gives_an_error_without_leaking_the_password(
    source: PasswordSource, message: str
) -> None:
    with pytest.raises(UsageError) as caught:
        password_from(source)
    assert message in caught.value.message
    assert "hunter2" not in caught.value.message


@pytest.mark.parametrize("mode", [0o640, 0o604])
def test_a_bmc_password_file_that_other_users_can_read_is_refused(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "password"
    path.write_text("hunter2\n")
    path.chmod(mode)
    with pytest.raises(InventoryError, match="other users can read") as caught:
        password_from(PasswordSource("file", (str(path),)))
    assert caught.value.hint == f"run: chmod 600 {path}"


def test_a_bmc_password_file_with_an_empty_first_line_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "password"
    path.write_text("\n")
    path.chmod(0o600)
    with pytest.raises(PvefleetError, match=r"the first line of .* is empty"):
        password_from(PasswordSource("file", (str(path),)))
