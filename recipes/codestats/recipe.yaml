# Measures the running Python's own standard library on as many CPUs as there are:
# fan-out (a generator), CPU-bound work, fan-in (two levels of gather).
#   flowctl run recipes/codestats
#   flowctl run recipes/codestats --input find.packages='"/path/to/some/code"'
version: 1
network: codestats
processors:
  find:
    source: {path: ., module: codestats}
    sockets:
      packages: packages
      chunks: chunks
  parse:
    source: {path: ., module: codestats}
    concurrency: auto
    sockets:
      measure: measure
  report:
    source: {path: ., module: codestats}
    sockets:
      package: package
      table: table
plugs:
  - find.packages -> find.chunks
  - find.chunks -> parse.measure
  - {from: parse.measure, to: report.package, gather: find.chunks, on_failure: wait}
  - {from: report.package, to: report.table, gather: find.packages, on_failure: wait}
