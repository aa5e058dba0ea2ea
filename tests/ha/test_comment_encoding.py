"""Comments of HA resources and groups are read in the encodings in which Proxmox VE writes them."""

from __future__ import annotations

import io
import tarfile

import pytest

from pvefleet.facts.pve import ha
from pvefleet.ha import resources_command


def read_files(name: str, content: bytes) -> ha.HaFiles:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        member = tarfile.TarInfo(f"./ha/{name}")
        member.size = len(content)
        archive.addfile(member, io.BytesIO(content))
    return ha._files(f"clock 1.0\nfile ./ha/{name}\n\n".encode() + packed.getvalue())


def test_each_ha_resource_comment_is_decoded_separately() -> None:
    """A comment beyond Latin-1 makes Perl write UTF-8, which encodes the earlier comments once more."""
    stored = [b"db \xe9, x: y", "Łódź".encode(), "Łódź …".encode().decode("latin-1").encode()]
    content = b"".join(b"vm: %d\n\tcomment %s\n\n" % numbered for numbered in enumerate(stored, 100))

    resources = read_files("resources.cfg", content).resources.value

    assert [resource.comment for resource in resources or ()] == ["db é, x: y", "Łódź", "Łódź …"]


def test_an_ha_group_comment_is_decoded_as_latin1() -> None:
    groups = read_files("groups.cfg", b"group: front\n\tcomment s\xe9par\xe9s\n\tnodes pve01\n").groups.value

    assert [group.comment for group in groups or ()] == ["séparés"]


@pytest.mark.parametrize(("typed", "read_back"), [("  db é ", "db é"), ("caf\xc3\xa9", "café")])
def test_an_ha_comment_from_the_command_line_is_normalized_to_the_form_that_is_read_back(
    typed: str, read_back: str
) -> None:
    assert resources_command._validated_options({"comment": typed}) == (("comment", read_back),)
