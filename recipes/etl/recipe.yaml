# Orders out of a CSV file with broken rows: each row is checked against a JSON Schema, a router
# chooses the way of what fits, and all of it ends in a SQLite file; what does not fit ends there,
# too, with the reason and its place. Rows fail here on purpose, so `flowctl run` leaves with 1.
#   flowctl run recipes/etl
#   sqlite3 /tmp/flowctl-etl.db 'SELECT way, COUNT(*), SUM(euros) FROM orders GROUP BY way'
#   sqlite3 /tmp/flowctl-etl.db 'SELECT place, COUNT(*) FROM broken GROUP BY place'
version: 1
network: etl
processors:
  orders:
    type: data
    source: {path: ., module: etl}
    sockets: {rows: rows}
  check:
    type: schema
    sockets:
      row:
        schema:
          type: object
          required: [id, country, amount, euros]
          properties:
            id: {type: string, pattern: "^A-[0-9]{4}$"}
            country: {type: string, minLength: 2, maxLength: 2}
            amount: {type: integer, minimum: 1}
            euros: {type: number, exclusiveMinimum: 0}
  sort:
    type: router
    source: {path: ., module: etl}
    sockets:
      order: {routes: {large: is_large, home: is_home}}
  store:
    source: {path: ., module: etl}
    env: {ETL_DATABASE: /tmp/flowctl-etl.db}
    sockets:
      large: large
      home: home
      abroad: abroad
      broken: broken
  report:
    source: {path: ., module: etl}
    sockets: {loaded: loaded}
plugs:
  - orders.rows -> check.row
  - check.row -> sort.order
  - check.row !> store.broken
  # Broken rows are never retried, so the report omits them, and the run is partial.
  - {from: check.row, to: report.loaded, gather: orders.rows, on_failure: omit}
  - sort.order:large -> store.large
  - sort.order:home -> store.home
  - sort.order:unmatched -> store.abroad
