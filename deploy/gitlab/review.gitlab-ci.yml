# A service of its own for each merge request, next to nothing else of the cluster's. Include it after orch.gitlab-ci.yml.
# It is named by the request's number, since a branch's name may be too long for a service; the port
# is chosen by the node.
#
# No deploy token makes or removes services: this takes, as a variable of type File, ORCH_CONTEXT_FILE, an operator's contexts
# file (orch-manager init writes one). Think twice before a merge request gets it; a cluster of its own is the better place.

variables:
  # Where the application listens in its container.
  ORCH_PORT: "8080"
  # A first image that crashes is waited for so long, and the request's next push behind it.
  ORCH_REVIEW_TIMEOUT: 10m

# A merge request's pipeline has an image too, and its branch no second one.
orch:build:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
    - if: $CI_COMMIT_BRANCH && $CI_OPEN_MERGE_REQUESTS
      when: never
    - if: $CI_COMMIT_BRANCH
    - if: $CI_COMMIT_TAG

.orch-review:
  extends: .orch
  stage: review
  # One job of a request after the other: a second push waits, and so does the request's end.
  resource_group: orch-$ORCH_SERVICE-mr-$CI_MERGE_REQUEST_IID
  variables:
    ORCH_CONFIG: $ORCH_CONTEXT_FILE
    ORCH_REVIEW: $ORCH_SERVICE-mr-$CI_MERGE_REQUEST_IID
  before_script:
    # A deploy token of the project would go before the contexts file.
    - unset ORCH_TOKEN ORCH_TOKEN_FILE
    # Without one, orchctl would take the runner's own.
    - ': "${ORCH_CONFIG:?ORCH_CONTEXT_FILE is not set for this pipeline}"'
    - services=$(orchctl service ls --format '{{.Name}}')
    - exists() { echo "$services" | grep -Fx "$ORCH_REVIEW" >/dev/null; }

orch:review:
  extends: .orch-review
  needs: [orch:build]
  environment:
    name: review/$CI_COMMIT_REF_SLUG
    on_stop: orch:review:stop
    auto_stop_in: 1 week
  script:
    - |
      if exists; then
        orchctl deploy "$ORCH_REVIEW" --image "$ORCH_IMAGE" --job "$CI_JOB_URL" --wait --wait-busy "$ORCH_WAIT_BUSY" --timeout "$ORCH_TIMEOUT"
      else
        orchctl service create --name "$ORCH_REVIEW" --label review="$CI_COMMIT_REF_SLUG" --publish "$ORCH_PORT" --replicas 1 --timeout "$ORCH_REVIEW_TIMEOUT" "$ORCH_IMAGE" ||
          { code=$?; orchctl logs --tail 50 "$ORCH_REVIEW" || true; exit $code; }
      fi
    - orchctl service ps "$ORCH_REVIEW"
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"

orch:review:stop:
  extends: .orch-review
  needs: []
  environment:
    name: review/$CI_COMMIT_REF_SLUG
    action: stop
  script:
    - if exists; then orchctl service rm "$ORCH_REVIEW"; fi
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
      when: manual
      allow_failure: true
