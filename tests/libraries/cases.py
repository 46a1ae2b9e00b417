"""Imports that use a library, as a module does that loads a model or a table.

As a program, this prints the packages that `.ci/libraries` installs from PyPI.
"""

from typing import NamedTuple


class Case(NamedTuple):
    """`code` defines `use()`, whose result is the same in each process."""

    package: str
    action: str
    code: str
    cause: str = ""
    """What the report must name if executors are not forked."""


_SAMPLES = """
import numpy
X = numpy.random.default_rng(1).random((2000, 20)); y = (X[:, 0] > 0.5).astype(int)
"""
_POLARS = """
import polars
def use():
    frame = polars.DataFrame({"n": range(200_000)})
    return frame.group_by(polars.col("n") % 7).len().sort("n")["len"].to_list()
"""
_DUCKDB = """
import duckdb
def query(database):
    database.execute("create or replace table t as select range as n from range(1000000)")
    return database.sql("select count(distinct n % 1000) from t").fetchall()[0][0]
"""
_GRPC = """
import concurrent.futures, grpc
def use():
    echo = {"Echo": grpc.unary_unary_rpc_method_handler(lambda request, context: request)}
    handlers = [grpc.method_handlers_generic_handler("test", echo)]
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(1), handlers)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
        reply = channel.unary_unary("/test/Echo")(b"hello", timeout=20)
    server.stop(0).wait()
    return reply.decode()
"""
_TORCH = """
import torch
def use():
    return float((torch.ones(500, 500) @ torch.ones(500, 500)).relu().max())
"""

CASES = {
    "numpy": Case("numpy", "multiplies matrices", """
import numpy
def use(): return float((numpy.ones((500, 500)) @ numpy.ones((500, 500))).sum())
use()
"""),
    "pandas": Case("pandas", "groups a table", """
import pandas, pyarrow
table = pandas.DataFrame({"n": range(200_000)})
def use(): return table.groupby(table.n % 7).size().tolist()
use()
"""),
    "django": Case("django", "sets up, and runs a query", """
import django, django.conf, django.db
database = {"ENGINE": "django.db.backends.sqlite3", "NAME": folder.name + "/db"}
apps = ["django.contrib.contenttypes", "django.contrib.auth", "django.contrib.admin"]
django.conf.settings.configure(DATABASES={"default": database}, INSTALLED_APPS=apps)
django.setup()
def use(): return django.db.connection.cursor().execute("select 6 * 7").fetchone()[0]
use()
"""),
    "opencv": Case("opencv-python-headless", "blurs an image", """
import cv2, numpy
def use(): return int(cv2.GaussianBlur(numpy.ones((2000, 2000), "uint8"), (9, 9), 0).sum())
use()
"""),
    "sklearn-linear": Case("scikit-learn", "fits a linear model", _SAMPLES + """
from sklearn.linear_model import Ridge
model = Ridge().fit(X, y)
def use(): return int((model.predict(X) > 0.5).sum())
"""),
    "sklearn-boosting": Case("scikit-learn", "fits boosted trees", _SAMPLES + """
from sklearn.ensemble import HistGradientBoostingClassifier
model = HistGradientBoostingClassifier(max_iter=3, random_state=1).fit(X, y)
def use(): return int(model.predict(X).sum())
""", "sklearn (libgomp)"),
    "xgboost": Case("xgboost-cpu", "trains a model", _SAMPLES + """
import xgboost
model = xgboost.train({}, xgboost.DMatrix(X, y), 3)
def use(): return int((model.predict(xgboost.DMatrix(X)) > 0.5).sum())
""", "xgboost (libgomp)"),
    "lightgbm": Case("lightgbm", "trains a model", _SAMPLES + """
import lightgbm
model = lightgbm.train({"verbose": -1, "num_threads": 2}, lightgbm.Dataset(X, y), 3)
def use(): return int((model.predict(X, num_threads=2) > 0.5).sum())
""", "lightgbm (libgomp)"),
    "torch-imported": Case("torch", "only imports it", _TORCH),
    "torch": Case("torch", "multiplies tensors", _TORCH + "use()", "torch (libgomp)"),
    "polars-imported": Case("polars", "only imports it", _POLARS, "polars"),
    "polars": Case("polars", "groups a table", _POLARS + "use()", "polars"),
    "duckdb-imported": Case("duckdb", "only imports it", _DUCKDB + "def use(): return query(duckdb.connect())"),
    "duckdb": Case("duckdb", "connects, and runs a query", _DUCKDB + """
database = duckdb.connect()
def use(): return query(database)
use()
""", "duckdb"),
    "grpc-imported": Case("grpcio", "only imports it", _GRPC),
    "grpc": Case("grpcio", "opens a channel", _GRPC + 'channel = grpc.insecure_channel("127.0.0.1:1")', "grpc"),
}  # fmt: skip

if __name__ == "__main__":
    print(*sorted({case.package for case in CASES.values()} - {"torch"}), "pyarrow")
