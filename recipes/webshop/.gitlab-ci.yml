# .gitlab-ci.yml
workflow:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
    - if: &main $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
stages: [test, deploy, release]
variables:
  GIT_DEPTH: "100"
default:
  image: python:3.15
  before_script:
    - &install pip install uv && uv sync --locked && . .venv/bin/activate
    - |
      : "${FLOWCTL_SSH:?}"
      echo "${SSH_KEY:?}" | install -D -m 600 /dev/stdin ~/.ssh/id_ed25519
      echo "${KNOWN_HOSTS:?}" > ~/.ssh/known_hosts

test:
  stage: test
  before_script: [*install]
  script: [pytest]

plan:
  stage: deploy
  rules:
    - if: &own-merge-request $CI_MERGE_REQUEST_IID && $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_MERGE_REQUEST_PROJECT_ID
  variables:
    FLOWCTL_SSH: $PLAN_LOGIN
    GIT_DEPTH: "0" # the merge needs the commit at which the branch began
  script:
    - git fetch origin "$CI_DEFAULT_BRANCH"
    - git -c user.name=ci -c user.email=ci@example.org merge --no-edit FETCH_HEAD
    - git diff --quiet ORIG_HEAD -- uv.lock || uv sync --locked
    - flowctl plan webshop.tasks:app -f deploy/production.yaml

preview:
  stage: deploy
  rules:
    - if: *own-merge-request
  resource_group: pr-$CI_MERGE_REQUEST_IID
  environment:
    name: preview/$CI_MERGE_REQUEST_IID
    on_stop: remove-preview
    auto_stop_in: 2 weeks
  variables: &preview
    FLOWCTL_SSH: $PREVIEW_LOGIN
    FLOWCTL_ENVIRONMENT: pr-$CI_MERGE_REQUEST_IID
  script:
    - >-
      BANK_KEY="$SANDBOX_BANK_KEY"
      flowctl apply webshop.tasks:app -f deploy/staging.yaml -f deploy/preview.yaml
      --comment="$CI_COMMIT_REF_NAME" --allow-older --wait --timeout 10m
    - &order flowctl call webshop/checkout - --timeout 2m < deploy/order.json

remove-preview:
  stage: deploy
  needs: []
  rules:
    - if: *own-merge-request
      when: manual
      allow_failure: true
  resource_group: pr-$CI_MERGE_REQUEST_IID
  environment:
    name: preview/$CI_MERGE_REQUEST_IID
    action: stop
  variables: *preview
  script:
    - flowctl delete environment "$FLOWCTL_ENVIRONMENT" --purge -y || test $? = 4

staging:
  stage: deploy
  rules:
    - if: *main
  resource_group: staging
  environment: staging
  variables:
    FLOWCTL_SSH: $DEPLOY_LOGIN
    FLOWCTL_ENVIRONMENT: staging
  script:
    - BANK_KEY="$SANDBOX_BANK_KEY" flowctl apply webshop.tasks:app -f deploy/staging.yaml --wait --timeout 10m
    - *order

production: # no `resource_group`: a revert must not wait for the canary of the bad commit
  stage: release
  rules:
    - if: *main
  environment: production
  variables:
    FLOWCTL_SSH: $DEPLOY_LOGIN
  script:
    - flowctl apply webshop.tasks:app -f deploy/production.yaml --wait --timeout 30m
