# A copy pays in the sandbox of the bank, and writes to a tester instead of the customers.
variables:
  tester: {shell: TESTER_EMAIL, default: team@example.org}
processors:
  tasks:
    env: {MAIL_TO: "${tester}"}
    env_file: [{shell: [BANK_KEY]}]
    sockets:
      close_day: {paused: false}
