# Build, push, deploy and roll back one service, from its own project. Include it and say:
#
#   include:
#     - project: it/orch
#       file: deploy/gitlab/orch.gitlab-ci.yml
#   variables:
#     ORCH_SERVICE: ispyb             # the service's name in the cluster
#     ORCH_URL: https://ispyb.example # where people look at it
#     ORCH_ORCHCTL: registry.example/it/orchctl:0.4   # an image that has orchctl
#
# and two protected variables of the project:
#
#   ORCH_TOKEN      (masked) what `orchctl deploy-token create ispyb-ci --service ispyb --image $CI_REGISTRY_IMAGE
#                   --allow deploy,rollback,logs` printed: it changes the image of this service and nothing else
#   ORCH_MANAGERS   m1.example,m2.example,m3.example
#
# That image gets the token, so it belongs where the project's branches cannot push. GitLab runs queued
# deployments in any order: docs/ci.md says how to keep an older one from replacing a newer one.
#
# docs/ci.md says what a token allows, docs/releases.md what each line does.

# A project that lists stages of its own has to keep these.
stages: [build, test, deploy, rollback, review]

variables:
  ORCH_SERVICE: ""
  ORCH_URL: ""
  ORCH_ORCHCTL: $CI_REGISTRY_IMAGE/orchctl:latest
  # What a deployment may take before the job gives up looking. The deployment goes on without it.
  ORCH_TIMEOUT: 30m
  # How long to wait for a deployment of somebody else.
  ORCH_WAIT_BUSY: 10m
  # "true", for the project or for one pipeline, deploys with a canary.
  ORCH_CANARY: "false"

.orch:
  image: $ORCH_ORCHCTL
  # A project's own before_script would need its files.
  before_script: []
  variables:
    GIT_STRATEGY: none

# One image per commit. What is deployed is its digest, so that nobody can put another image under the name.
# Its runner has to be privileged and to share the volume /certs/client with services, as GitLab's guide to Docker-in-Docker says.
orch:build:
  stage: build
  image: docker:27
  services: [docker:27-dind]
  script:
    - printf %s "$CI_REGISTRY_PASSWORD" | docker login -u "$CI_REGISTRY_USER" --password-stdin "$CI_REGISTRY"
    - docker build --pull --tag "$CI_REGISTRY_IMAGE:$CI_COMMIT_SHA" .
    - docker push "$CI_REGISTRY_IMAGE:$CI_COMMIT_SHA"
    - digest=$(docker inspect --format '{{index .RepoDigests 0}}' "$CI_REGISTRY_IMAGE:$CI_COMMIT_SHA")
    - echo "ORCH_IMAGE=$digest" > image.env
  artifacts:
    reports:
      dotenv: image.env

# Ends with 0 when every replica runs it, or its canaries do and wait for a person; with 3 when it was
# rolled back, and the job's log has the failed replica's last lines.
orch:deploy:
  extends: .orch
  stage: deploy
  # Not `needs`, which would not wait for the project's tests.
  dependencies: [orch:build]
  # Without on_stop: "Stop environment" is a click in GitLab, and must not change what runs.
  environment:
    name: production
    url: $ORCH_URL
  # One job at a time; in the cluster the second one waits for the first in any case.
  resource_group: orch-$ORCH_SERVICE
  script:
    - orchctl deploy "$ORCH_SERVICE" --image "$ORCH_IMAGE" --job "$CI_JOB_URL#pipeline-$CI_PIPELINE_ID" --wait --wait-busy "$ORCH_WAIT_BUSY" --timeout "$ORCH_TIMEOUT"
  rules:
    - if: $ORCH_CANARY == "true"
      when: never
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH && $CI_COMMIT_REF_PROTECTED == "true"

# In place of orch:deploy: a first replica, watched for ten minutes, before the others follow.
orch:canary:
  extends: orch:deploy
  script:
    - orchctl deploy "$ORCH_SERVICE" --image "$ORCH_IMAGE" --job "$CI_JOB_URL#pipeline-$CI_PIPELINE_ID" --canary 1 --soak 10m --wait --wait-busy "$ORCH_WAIT_BUSY" --timeout "$ORCH_TIMEOUT"
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH && $CI_COMMIT_REF_PROTECTED == "true" && $ORCH_CANARY == "true"

# By hand, at any time, also while orch:deploy runs or after it failed. The last release that was
# done before comes back, from the images on the nodes; where it is back already, nothing happens.
# Nor when the newest release is another pipeline's, as after a deployment that was refused.
# Frozen nodes follow when their freeze ends, or an operator says --despite-freeze.
# First cancel the deploy jobs that GitLab has queued: the next one would replace it at once.
# ORCH_RELEASE names an older one (`orchctl service history` lists them).
orch:rollback:
  extends: .orch
  stage: rollback
  needs: []
  # It uses the environment (its variables, its claim in ID tokens), and is neither a deployment of this commit nor the environment's end.
  environment:
    name: production
    action: access
  variables:
    ORCH_RELEASE: ""
    # "true" goes back although a release came with a migration, which stays (docs/releases.md).
    ORCH_KEEP_MIGRATION: "false"
  script:
    - status=$(orchctl deploy status "$ORCH_SERVICE")
    - echo "$status"
    - |
      case "$status" in
        *"#pipeline-$CI_PIPELINE_ID)"*) ;;
        *"#pipeline-"*) : "${ORCH_RELEASE:?the newest release is of another pipeline; use its job, or name a release}" ;;
      esac
    - orchctl service rollback "$ORCH_SERVICE" --once ${ORCH_RELEASE:+--to "$ORCH_RELEASE"} --keep-migration="$ORCH_KEEP_MIGRATION" --job "$CI_JOB_URL" --timeout "$ORCH_TIMEOUT"
    - orchctl service history "$ORCH_SERVICE"
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH && $CI_COMMIT_REF_PROTECTED == "true"
      when: manual
      allow_failure: true
