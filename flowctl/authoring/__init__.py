"""Networks as Python classes: decorators, and the recipe of decorated classes.

Decorators return classes and functions unchanged, so that tests can use them directly. `recipe_of`
returns the values of the corresponding recipe, which are validated by the same rules. The package
only needs the standard library; executors provide it to code on hosts without flowctl.

    >>> from flowctl.authoring import network, plug, processor, recipe_of, socket
    >>> @processor(track="errors")
    ... class Store:
    ...     @socket
    ...     def save(self, price): ...
    >>> @processor(concurrency=2, retry=3, source={"code": "..."})
    ... class Price:
    ...     @plug(Store.save)
    ...     @socket(every="5s", payload=[1, 2])
    ...     def total(self, prices):
    ...         return sum(prices)
    >>> @network
    ... class Shop:
    ...     price = Price
    ...     store = Store
    >>> recipe = recipe_of(Shop)
    >>> recipe["network"], sorted(recipe["processors"]), recipe["plugs"]
    ('shop', ['price', 'store'], [{'from': 'price.total', 'to': 'store.save'}])
    >>> Price().total([1, 2])
    3
"""

from flowctl.authoring.decorators import network, plug, processor, socket
from flowctl.authoring.route import Route
from flowctl.authoring.values import recipe_of

__all__ = ["Route", "network", "plug", "processor", "recipe_of", "socket"]
