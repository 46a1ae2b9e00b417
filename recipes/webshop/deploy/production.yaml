variables:
  share: {shell: CANARY_SHARE, default: 10%}
  within: {shell: CANARY_WITHIN, default: 15m}
processors:
  tasks:
    concurrency: 4
    canary: {share: "${share}", within: "${within}"}
    env:
      BANK_KEY: {secret: bank-key}
    sockets:
      mail: {rate: 200/s}
