# Run this once before the first start, and after each upgrade that needs it: see docs/guides/deploying.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: rota-migrate
spec:
  backoffLimit: 5
  ttlSecondsAfterFinished: 3600
  template:
    spec:
      restartPolicy: Never
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: migrate
          image: registry.example/app:1
          command: ["rota", "migrate"]
          envFrom: [{secretRef: {name: rota}}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
