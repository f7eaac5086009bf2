"""Converting validated settings to the model."""

import pytest

from relay.config.destinations import DestinationSettings
from relay.config.resolve import resolve_destination


def test_a_setting_without_a_model_field_is_not_silently_ignored():
    class Extended(DestinationSettings):
        new_setting: int = 1

    with pytest.raises(TypeError, match="new_setting"):
        resolve_destination("shop", Extended(url="https://shop.example/"), [])
