# The network of `flowctl demo`. It has two faults on purpose: `price` does not know mugs, and `stock` is too slow.
version: 1
network: shop
processors:
  parse:
    description: Checks an order
    source:
      code: |
        def parse(order):
            return {**order, "count": int(order["count"])}
    sockets:
      parse: parse
  price:
    description: Computes the amount
    source:
      code: |
        PRICES = {"tea": 4, "cup": 9, "pot": 25}


        def price(order):
            amount = PRICES[order["item"]] * order["count"]
            return {**order, "amount": amount}
    sockets:
      price: price
  stock:
    description: Reserves the items in a slow warehouse system
    source:
      code: |
        import random
        import time


        def stock(order):
            time.sleep(random.uniform(0.15, 0.25))
            return {"shelf": f"{order['item'][0].upper()}{order['id'] % 9 + 1}"}
    sockets:
      stock: stock
  ship:
    description: Waits for price and stock, then packs the parcel
    source:
      code: |
        import random
        import time


        def ship(order, stock):
            time.sleep(random.uniform(0.01, 0.04))
            print(f"order {order['id']}: {order['count']} x {order['item']} from shelf {stock['shelf']}")
            return {"id": order["id"], "amount": order["amount"]}
    sockets:
      ship: {task: ship, join: {by: run}}
  mail:
    description: Writes the confirmation
    source:
      code: |
        def mail(parcel):
            return f"Order {parcel['id']} is on its way: {parcel['amount']} EUR"
    sockets:
      mail: mail
plugs:
  - parse.parse -> price.price
  - parse.parse -> stock.stock
  - {from: price.price, to: ship.ship, argument: order}
  - {from: stock.stock, to: ship.ship, argument: stock}
  - ship.ship -> mail.mail
