# Made from the chart: deploy/kubernetes/render > deploy/kubernetes/install.yaml
# The definitions are in crds.yaml, so that deleting these objects deletes no cluster.
apiVersion: v1
kind: Namespace
metadata:
  name: conveyor-system
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: conveyor-operator
  namespace: conveyor-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: conveyor-operator
rules:
  - apiGroups: [etl.router]
    resources: [etlrouterclusters, etlpipelines, etlsources, etltransforms, etllookups, etlsinks]
    verbs: [get, list, watch]
  - apiGroups: [etl.router]
    resources: [etlrouterclusters/status, etlpipelines/status, etlsources/status, etltransforms/status, etllookups/status, etlsinks/status]
    verbs: [patch]
  # For the finalizer.
  - {apiGroups: [etl.router], resources: [etlrouterclusters, etlpipelines], verbs: [patch]}
  # Kubernetes may require `delete` on an object in order to change its owner.
  - {apiGroups: [""], resources: [secrets, configmaps], verbs: [get, create, patch, delete]}
  - {apiGroups: [""], resources: [services, persistentvolumeclaims], verbs: [get, list, create, patch, delete]}
  - {apiGroups: [apps], resources: [statefulsets, deployments, daemonsets], verbs: [get, create, patch, delete]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, create, patch, delete]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, create, patch, delete]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  - {apiGroups: [""], resources: [events], verbs: [list]}
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations, mutatingwebhookconfigurations]
    resourceNames: [conveyor-operator]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: conveyor-operator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: conveyor-operator}
subjects:
  - {kind: ServiceAccount, name: conveyor-operator, namespace: conveyor-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: conveyor-operator
  namespace: conveyor-system
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [conveyor-operator], verbs: [get, update]}
  # To learn its own image.
  - {apiGroups: [""], resources: [pods], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: conveyor-operator
  namespace: conveyor-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: conveyor-operator}
subjects:
  - {kind: ServiceAccount, name: conveyor-operator, namespace: conveyor-system}
---
apiVersion: v1
kind: Service
metadata:
  name: conveyor-operator
  namespace: conveyor-system
spec:
  selector: {app.kubernetes.io/name: conveyor-operator}
  ports:
    - {name: webhook, port: 9443}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: conveyor-operator
  namespace: conveyor-system
  labels: {app.kubernetes.io/name: conveyor-operator}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: conveyor-operator}
  template:
    metadata:
      labels: {app.kubernetes.io/name: conveyor-operator}
    spec:
      serviceAccountName: conveyor-operator
      enableServiceLinks: false
      securityContext:
        runAsGroup: 65532
        runAsUser: 65532
      containers:
        - name: operator
          image: "conveyor:0.6.0"
          imagePullPolicy: IfNotPresent
          command: [/conveyor-operator, run]
          args:
            - --webhook-address=0.0.0.0:9443
            - --lease-seconds=15
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          ports:
            - {name: webhook, containerPort: 9443}
          startupProbe:
            httpGet: {path: /healthz, port: 9443, scheme: HTTPS}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: 9443, scheme: HTTPS}
            timeoutSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 64Mi
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        # In memory, because it holds the webhook's key.
        - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 32Mi}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: conveyor-operator
webhooks:
  - name: inject.etl.router
    admissionReviewVersions: [v1]
    sideEffects: None
    # An annotated pod must not start without its sidecar. The API server sends no other pod here.
    failurePolicy: Fail
    matchConditions:
      - name: annotated
        expression: "has(object.metadata.annotations) && 'etl.router/inject' in object.metadata.annotations"
    clientConfig:
      service: {name: conveyor-operator, namespace: conveyor-system, port: 9443, path: /inject}
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
---
# The operator adds `caBundle` to both configurations.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: conveyor-operator
webhooks:
  - name: validate.etl.router
    admissionReviewVersions: [v1]
    sideEffects: None
    # The operator repeats the checks before it uses a resource.
    failurePolicy: Ignore
    timeoutSeconds: 5
    clientConfig:
      service: {name: conveyor-operator, namespace: conveyor-system, port: 9443, path: /validate}
    rules:
      - apiGroups: [etl.router]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [etlpipelines, etlsources, etltransforms, etllookups, etlsinks]
        scope: Namespaced
