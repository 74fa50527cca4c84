# Rota's image, on which you build the image of your own app (docs/guides/deploying.md#containers):
#
#   docker build --file compose/Dockerfile --target rota --tag rota .

FROM python:3.15-slim AS wheel
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY api api
COPY contrib contrib
COPY sched sched
COPY workers workers
COPY cli cli
RUN pip wheel --no-cache-dir --no-deps --wheel-dir /wheel .

FROM python:3.15-slim AS rota
# Schedulers and workers answer health checks on this port.
ENV PATH=/venv/bin:$PATH PYTHONUNBUFFERED=1 ROTA_METRICS=0.0.0.0:9464
# The user owns the virtual environment, so that `RUN pip install` works in images that are based on this one.
RUN useradd --create-home --uid 10001 rota && install --directory --owner=rota --group=rota /venv
USER 10001
WORKDIR /app
# Only a change of pyproject.toml installs the dependencies again.
COPY pyproject.toml /wheel/
RUN python -m venv /venv \
  && python -c "import tomllib; rota = tomllib.load(open('/wheel/pyproject.toml', 'rb'))['project']; \
     print(*rota['dependencies'], *rota['optional-dependencies']['web'], sep='\n')" > /tmp/dependencies \
  && pip install --no-cache-dir --requirement /tmp/dependencies
COPY --from=wheel /wheel /wheel
RUN pip install --no-cache-dir --no-deps /wheel/*.whl
CMD ["rota", "--help"]

# The demo app of compose.yaml.
FROM rota AS demo
COPY compose/demo/app.py compose/demo/rights.py ./
COPY tools/servers/management.py servers/
ENV ROTA_APP=app:app
