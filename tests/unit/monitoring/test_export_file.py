"""The file that `rota export` writes."""

from pathlib import Path

import pytest
from rota.cli.commands.export import _whole_file
from rota.sched.base.errors import Refused


@pytest.mark.parametrize("force", [False, True])
def test_a_folder_is_refused_even_if_its_path_has_no_name(tmp_path, monkeypatch, force):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(Refused, match="is a folder"), _whole_file(Path(), force=force):
        pass
    assert list(tmp_path.iterdir()) == []
