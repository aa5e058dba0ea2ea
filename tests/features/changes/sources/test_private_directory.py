"""A file's own mode does not show whether it is secret, because its directory may protect it."""

from __future__ import annotations

from pathlib import Path

from tests.support.node_tree import NodeTree

FILE = "/etc/app/app.conf"


def test_changed_file_in_a_private_directory_is_reported_without_its_content(tmp_path: Path) -> None:
    node = NodeTree(tmp_path)
    for later, secret in ((0, "madeup7x"), (60, "madeup8x")):
        node.write(FILE, f"login ops {secret}\n", 0o644)
        node.path(FILE).parent.chmod(0o700)
        node.record(later=later)

    assert FILE in {change.key.name for change in node.state(120).transitions if change.origin}
    assert "madeup" not in node.output(120)
