# Word counts over the texts of a folder: scatter over files, chunks and buckets, gather into one table.
#   flowctl run recipes/mapreduce
#   flowctl run recipes/mapreduce --input files.find='"/path/to/some/texts"'
version: 1
network: mapreduce
processors:
  files:
    source: {path: ., module: mapreduce}
    sockets: {find: find}
  map:
    source: {path: ., module: mapreduce}
    concurrency: auto
    sockets: {count: count}
  shuffle:
    source: {path: ., module: mapreduce}
    sockets: {buckets: buckets}
  reduce:
    source: {path: ., module: mapreduce}
    concurrency: auto
    sockets: {add: add}
  report:
    source: {path: ., module: mapreduce}
    sockets: {top: top}
plugs:
  - files.find -> map.count
  - {from: map.count, to: shuffle.buckets, gather: files.find, on_failure: wait}
  - shuffle.buckets -> reduce.add
  - {from: reduce.add, to: report.top, gather: shuffle.buckets, on_failure: wait}
