"""Comments of HA resources and groups are read in the encodings in which Proxmox VE writes them."""

from __future__ import annotations

import io
import tarfile

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.facts.pve import ha
from pvefleet.features.ha import resources_command, rules_command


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


def test_an_ha_rule_comment_is_decoded_exactly_once() -> None:
    content = "node-affinity: front\n\tcomment Ã© %C3%83%C2%A9\n\tnodes pve01\n\tresources vm:100\n".encode()

    assert [rule.comment for rule in read_files("rules.cfg", content).rules.value or ()] == ["Ã© Ã©"]


def test_a_typed_ha_comment_is_only_stripped() -> None:
    assert resources_command._validated_options({"comment": "  db é "}) == (("comment", "db é"),)
    assert rules_command.parse_rule_options(comment=" cafÃ© ").comment == "cafÃ©"


def test_a_resource_or_group_comment_that_would_be_read_back_as_another_text_is_refused() -> None:
    request = rules_command.parse_rule_options(prefer="pve01", comment="cafÃ©")

    with pytest.raises(UsageError, match="stores it like 'café'"):
        resources_command.set_resources("100", state="", comment="cafÃ©")
    for build_procedure in (rules_command.add_group, rules_command.set_group):
        with pytest.raises(UsageError, match="stores it like 'café'"):
            build_procedure("front", request)
