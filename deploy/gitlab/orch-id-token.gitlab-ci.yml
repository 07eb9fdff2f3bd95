# The jobs of orch.gitlab-ci.yml, which show GitLab's ID tokens: no secret is kept in the project. Include both:
#
#   include:
#     - project: it/orch
#       file: [deploy/gitlab/orch.gitlab-ci.yml, deploy/gitlab/orch-id-token.gitlab-ci.yml]
#   variables:
#     ORCH_SERVICE: ispyb
#     ORCH_URL: https://ispyb.example
#     ORCH_AUDIENCE: orch.example     # as in `orchctl issuer set gitlab --audience …`
#     ORCH_MANAGERS: m1.example,m2.example,m3.example
#     ORCH_CA: 3f0c…                  # the fingerprint of the cluster's authority
#
# and let an administrator make the binding (docs/ci.md):
#
#   orchctl deploy-binding create ispyb-main --service ispyb --image registry.example/mx/ispyb --issuer gitlab \
#     --project-id 42 --ref main --environment production
#
# An ID token is good for one call of orchctl. A job that makes several has one for each.

orch:deploy:
  id_tokens:
    ORCH_ID_TOKEN:
      aud: $ORCH_AUDIENCE

orch:canary:
  id_tokens:
    ORCH_ID_TOKEN:
      aud: $ORCH_AUDIENCE

orch:rollback:
  id_tokens:
    ORCH_ID_TOKEN:
      aud: $ORCH_AUDIENCE
    ORCH_ID_TOKEN_STATUS:
      aud: $ORCH_AUDIENCE
    ORCH_ID_TOKEN_HISTORY:
      aud: $ORCH_AUDIENCE
  script:
    - status=$(ORCH_ID_TOKEN="$ORCH_ID_TOKEN_STATUS" orchctl deploy status "$ORCH_SERVICE")
    - echo "$status"
    - |
      case "$status" in
        *"#pipeline-$CI_PIPELINE_ID)"*) ;;
        *"#pipeline-"*) : "${ORCH_RELEASE:?the newest release is of another pipeline; use its job, or name a release}" ;;
      esac
    - orchctl service rollback "$ORCH_SERVICE" --once ${ORCH_RELEASE:+--to "$ORCH_RELEASE"} --keep-migration="$ORCH_KEEP_MIGRATION" --job "$CI_JOB_URL" --timeout "$ORCH_TIMEOUT"
    - ORCH_ID_TOKEN="$ORCH_ID_TOKEN_HISTORY" orchctl service history "$ORCH_SERVICE"
