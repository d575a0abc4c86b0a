"""Installs the libraries, generates the clients, and compiles the programs. Each `build_…` returns a command."""

import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import Final

from tests.support.programs import CHECKOUT, ProgramFailed

FOLDER: Final = CHECKOUT / "build/libraries"
"""Has copies of the programs, the documents `admin.json` and `user.json`, and all that is made from them."""
_GENERATOR: Final = "org.openapitools:openapi-generator-cli:7.27.0"
_MAVEN: Final = "mvn --quiet --batch-mode"
_DEPENDENCY_PLUGIN: Final = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1"
_TSC: Final = (
    "node_modules/.bin/tsc --strict --skipLibCheck --types node --target es2022 --module nodenext"
    " --rootDir . --outDir out"
)


def copy_programs() -> None:
    """Replace the folder of the last run."""
    shutil.rmtree(FOLDER, ignore_errors=True)
    shutil.copytree(Path(__file__).parent, FOLDER)


@cache
def _run_once(folder: str, command: str) -> None:
    """Run a step that has not succeeded yet. Unlike `programs.run`, it keeps the settings of the package managers."""
    done = subprocess.run(command.split(), cwd=FOLDER / folder, capture_output=True, text=True, check=False)
    if done.returncode:
        raise ProgramFailed(f"`{command}` failed in {FOLDER / folder}:\n{done.stdout}{done.stderr}")


def _generate_clients(language: str, options: str) -> None:
    _run_once("", f"{_MAVEN} {_DEPENDENCY_PLUGIN}:copy -Dartifact={_GENERATOR} -DoutputDirectory=. -Dmdep.stripVersion")
    for api in ("admin", "user"):
        arguments = f"generate -i {api}.json -g {language} {options.format(api=api)}"
        _run_once("", f"java -jar openapi-generator-cli.jar {arguments}")


def build_node_program(name: str) -> list[str]:
    _run_once("node", "npm ci --ignore-scripts --no-audit --no-fund")
    _run_once("node", f"{_TSC} {name}.ts")
    return ["node", f"{FOLDER}/node/out/{name}.js"]


def build_go_program(name: str) -> list[str]:
    _run_once("go", f"go build -buildvcs=false -o out/{name} ./{name}")
    return [f"{FOLDER}/go/out/{name}"]


def build_java_reader() -> list[str]:
    _run_once("java", f"{_MAVEN} {_DEPENDENCY_PLUGIN}:copy-dependencies")
    return ["java", "-cp", f"{FOLDER}/java/target/dependency/*", f"{FOLDER}/java/ReadMail.java"]


def build_ruby_reader() -> list[str]:
    return ["ruby", f"{FOLDER}/ruby/read_mail.rb"]


def build_python_client() -> list[str]:
    _generate_clients("python", "-o python --package-name sora_{api} -p generateSourceCodeOnly=true")
    subprocess.run([sys.executable, "-m", "venv", FOLDER / "python/venv"], check=True)
    _run_once("python", "venv/bin/python -m pip install --requirement requirements.txt")
    return [f"{FOLDER}/python/venv/bin/python", f"{FOLDER}/python/call_api.py"]


def build_typescript_client() -> list[str]:
    _generate_clients("typescript-fetch", "-o node/{api}")
    return build_node_program("call-api")


def build_go_client() -> list[str]:
    _generate_clients("go", "-o go/{api} --package-name {api} -p withGoMod=false")
    return build_go_program("api")


def build_java_client() -> list[str]:
    packages = "--invoker-package {api} --api-package {api}.api --model-package {api}.model"
    _generate_clients("java", f"-o java/clients {packages} --model-name-mappings Schema=SchemaStatus")
    _run_once("java/clients", f"{_MAVEN} compile {_DEPENDENCY_PLUGIN}:copy-dependencies")
    target = FOLDER / "java/clients/target"
    return ["java", "-cp", f"{target}/classes:{target}/dependency/*", f"{FOLDER}/java/CallApi.java"]
