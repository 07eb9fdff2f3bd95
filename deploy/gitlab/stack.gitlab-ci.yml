# An application from its Compose files: a merge request shows what it would change, the default branch deploys.
#
#   include:
#     - project: it/orch
#       file: deploy/gitlab/stack.gitlab-ci.yml
#   variables:
#     ORCH_STACK: ispyb               # the stack's name in the cluster
#     ORCH_ORCHCTL: registry.example/it/orchctl:latest   # an image that has orchctl
#
# It takes two protected variables: ORCH_MANAGERS, and ORCH_STACK_TOKEN (masked), which `orchctl deploy-token create NAME
# --stack ispyb` prints (docs/ci.md). Without a token it takes ORCH_CONTEXT_FILE, of type File: the contexts file of a user
# who may change these services (docs/users.md).
# Merge requests get no protected variable: they take ORCH_VIEWER_FILE, unprotected, the same
# of a user with the role team-viewer:LABEL=VALUE; a viewer would show every team's services to any merge request. That
# user is not told of new values of variables, configs and secrets, nor which replicas would be replaced; where the files
# insist on a protected variable, give merge requests any value.
# Other files than compose.yaml are named by ORCH_COMPOSE: "-c compose.yaml -c prod.yaml".

# A project that lists stages of its own has to keep these.
stages: [build, test, deploy, rollback, review]

variables:
  ORCH_STACK: ""
  ORCH_COMPOSE: -c compose.yaml
  # For all of a deployment, with its migrations.
  ORCH_TIMEOUT: 30m

.orch-stack:
  image: $ORCH_ORCHCTL
  variables:
    ORCH_CONFIG: $ORCH_CONTEXT_FILE
  before_script:
    # The project may also have a deploy token for one service.
    - unset ORCH_TOKEN ORCH_TOKEN_FILE
    - if [ -n "${ORCH_STACK_TOKEN:-}" ]; then export ORCH_TOKEN="$ORCH_STACK_TOKEN"; unset ORCH_CONFIG; fi
    # Without either, orchctl would take the runner's own context.
    - ': "${ORCH_TOKEN:-${ORCH_CONFIG:?ORCH_STACK_TOKEN or ORCH_CONTEXT_FILE is not set for this pipeline}}"'

orch:stack:diff:
  extends: .orch-stack
  stage: review
  before_script:
    - unset ORCH_TOKEN ORCH_TOKEN_FILE
    # The code of a merge request must not get the rights to deploy.
    - export ORCH_CONFIG="${ORCH_VIEWER_FILE:?is not set for this pipeline}"
  script:
    - orchctl stack diff $ORCH_COMPOSE "$ORCH_STACK"
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"

orch:stack:deploy:
  extends: .orch-stack
  stage: deploy
  resource_group: orch-$ORCH_STACK
  environment:
    name: production
  script:
    - orchctl stack deploy --prune --timeout "$ORCH_TIMEOUT" $ORCH_COMPOSE "$ORCH_STACK"
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH && $CI_COMMIT_REF_PROTECTED == "true"
