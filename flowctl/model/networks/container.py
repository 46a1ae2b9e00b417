"""The container that runs the code of a processor."""

from enum import StrEnum
from typing import Annotated

from msgspec import Struct

from flowctl.model.declarations import CommandOption, RecipeKey

REGISTRY = "docker.io"
"""The registry of images that are named without one."""


class Pull(StrEnum):
    """When a host pulls an image."""

    MISSING = "missing"  # if it has none of this name
    ALWAYS = "always"  # with each change of the processor, and each restart that a user requests
    NEVER = "never"


class Container(Struct, frozen=True, kw_only=True):
    """An image, and the options of the container engine."""

    image: Annotated[
        str,
        RecipeKey("Image to run, such as registry.example.org/shop/price:3.", "image"),
        CommandOption("Run the code in a container of this image.", "--image"),
    ] = ""
    """If empty, the code runs without a container."""
    pull: Annotated[
        Pull, RecipeKey("Pull the image if the host has none (missing), always or never.")
    ] = Pull.MISSING
    credentials: Annotated[
        str,
        RecipeKey(
            "Secret with USER:PASSWORD for the registry.", "named", "the login of the engine"
        ),
    ] = ""
    volumes: Annotated[
        tuple[str, ...],
        RecipeKey("Folders of the host, or named volumes, as SOURCE:TARGET[:ro].", "volume"),
    ] = ()
    network: Annotated[
        str, RecipeKey("Network of the container.", "engine_network", "that of the engine")
    ] = ""
    user: Annotated[
        str,
        RecipeKey(
            "User in the container, as USER[:GROUP], if the app runs as the user of the agent.",
            "engine_user",
            "that of the image",
        ),
    ] = ""
    entrypoint: Annotated[
        str,
        RecipeKey(
            "Program of the image that starts Python, which it gets as arguments.",
            "command_line",
            "none: that of the image is not used",
        ),
    ] = ""


def full_name(image: str) -> str:
    """Return the name of an image with its registry, as docker reads it.

    >>> full_name("python:3"), full_name("ana/price"), full_name("localhost/price")
    ('docker.io/library/python:3', 'docker.io/ana/price', 'localhost/price')
    """
    first, slash, _ = image.partition("/")
    if slash and ("." in first or ":" in first or first == "localhost"):
        return image
    return f"{REGISTRY}/{image}" if slash else f"{REGISTRY}/library/{image}"
