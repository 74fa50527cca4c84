"""The arguments of a client's constructor."""

import pytest
from rota import AsyncClient, Client, UsageError


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_a_url_in_place_of_a_store_names_the_remedy_and_not_the_password(kind):
    with pytest.raises(UsageError, match=rf" {kind.__name__}\.open") as error:
        kind("postgresql://app:secret@host/app")
    assert "secret" not in str(error.value)
