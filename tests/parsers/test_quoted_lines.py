"""An error about a configuration file quotes the key and the line number, but no value."""

from __future__ import annotations

import pytest

from parsers import corosync_conf, guest_conf, ha_resources_cfg, replication_cfg, storage_cfg, user_cfg
from parsers.errors import ParseError


@pytest.mark.parametrize(
    ("parser", "text", "line", "excerpt"),
    [
        (storage_cfg, "cifs: nas\n\tserver a\npassword kiwi\n", 3, "password …"),
        (storage_cfg, "cifs: nas\n\tpassword kiwi\n\tpassword kiwi\n", 3, "\tpassword …"),
        (replication_cfg, "kiwi\n", 1, ""),
        (ha_resources_cfg, "vm: 100\n\tstate started\n\n\tcomment kiwi\n", 4, "\tcomment …"),
        (user_cfg, "pool:a:kiwi:x::\n", 1, "pool:…"),
        (guest_conf, "Args: kiwi\n", 1, "Args: …"),
        (corosync_conf, "exec_ping: curl -u kiwi\n", 1, "exec_ping: …"),
    ],
)
def test_error_quotes_only_the_key(parser, text, line, excerpt):
    with pytest.raises(ParseError) as caught:
        parser.read(text)

    assert "kiwi" not in f"{caught.value} {caught.value!r}"
    assert (caught.value.line, caught.value.excerpt) == (line, excerpt)


def test_container_whose_first_option_is_env_is_not_taken_for_an_error():
    assert guest_conf.read("env: PIN=1234\narch: amd64\n").get("env") == "PIN=1234"
