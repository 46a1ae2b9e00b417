# A web server's log of 100,000 lines: parse in parallel, sessionize, top-N; the lines that are
# broken come out of an error plug, each with its reason. The log is made at the first run, beside
# this file. Calls fail here on purpose, so `flowctl run` tells of them and leaves with 1.
#   flowctl run recipes/weblog
#   flowctl run recipes/weblog --input read.blocks='"/var/log/nginx/access.log"'
version: 1
network: weblog
processors:
  read:
    source: {path: ., module: weblog}
    sockets: {blocks: blocks}
  parse:
    source: {path: ., module: weblog}
    concurrency: auto
    sockets:
      block: block
      each: each
      strict: strict
  report:
    source: {path: ., module: weblog}
    sockets:
      sessions: sessions
      top: top
      broken: note
plugs:
  - read.blocks -> parse.block
  - {from: parse.block, to: report.sessions, gather: read.blocks, on_failure: wait}
  - parse.block -> parse.each
  - parse.each -> parse.strict
  - parse.strict !> report.broken
  - report.sessions -> report.top
